package blockmanager

import (
	"context"
	"fmt"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// maxProblems limits the number of files that LostFiles names.
const maxProblems = 100

// Problems describes lost, registering and refused workers, each with a remedy.
func (m *Manager) Problems() []string {
	var out []string
	workers := m.Workers.List()
	live := 0
	for _, w := range workers {
		if !w.Live && w.Decommissioning { // It was stopped on purpose.
			continue
		}

		if !w.Live {
			out = append(out,
				fmt.Sprintf("worker %s at %s was lost: restart it, or decommission it if it was removed on purpose",
					w.Id, w.Address))
			continue
		}

		live++
		if !w.Registered {
			out = append(out,
				fmt.Sprintf("worker %s at %s is still registering: its blocks are not all known yet", w.Id, w.Address))
		}
	}

	out = append(out, m.shareProblems()...)
	out = append(out, m.rosterProblems(workers)...)
	out = append(out, m.Workers.Refusals(m.Host.Now())...)
	out = append(out, m.lookupProblems(workers)...)

	if live == 0 {
		out = append(out, "no worker is live: data cannot be read or written; start 'forebay worker'")
	}
	return out
}

// lostFilesTime limits how long LostFiles searches.
const lostFilesTime = 5 * time.Second

// lostFilesPage is the number of files that LostFiles examines each time it takes the state
// machine's lock.
var lostFilesPage = host.NewLimit("blockmanager.lostFilesPage", 1000, 1)

// LostFiles describes the unpersisted files that have blocks on no live worker.
func (m *Manager) LostFiles(ctx context.Context) (problems []string) {
	lost := 0
	deadline := m.Host.Now().Add(lostFilesTime)
	for from, more := dfs.InodeID(0), true; more; more = from != 0 {
		if ctx.Err() != nil || m.Host.Now().After(deadline) {
			problems = append(problems, "the search for lost files timed out: 'forebay fs persist --status' lists "+
				"the files that wait to be persisted")
			break
		}

		files, next, err := m.State.Unpersisted(from, lostFilesPage.On(m.Host))
		if err != nil {
			return append(problems, "cannot search for lost files: "+err.Error())
		}

		lookups := make([]*Lookup, len(files))
		for i, file := range files {
			lookups[i] = WholeFile(file.Inode, ReaderRanks)
		}
		m.Find(ctx, lookups...) // After a restore, workers may hold such a file as persisted.

		for i, file := range files {
			n := file.Inode
			if missing := n.Length - lookups[i].CachedBytes(n.Length, n.BlockSize); missing > 0 {
				lost++
				if lost <= maxProblems {
					problems = append(problems,
						fmt.Sprintf("lost file %s: %d of its %d bytes are on no live worker and in no under store: "+
							"start the workers that held them, or write the file again, or remove it",
							file.Path, missing,
							file.Inode.Length))
				}
			}
		}
		from = next
	}

	if lost > 0 && m.Awaiting() {
		return []string{
			fmt.Sprintf("%d unpersisted files have blocks that no worker has reported yet: run doctor again once "+
				"all workers have registered", lost),
		}
	}

	if lost > maxProblems {
		problems = append(problems, fmt.Sprintf("%d more files are lost", lost-maxProblems))
	}
	return problems
}
