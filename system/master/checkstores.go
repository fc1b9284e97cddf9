package master

import (
	"context"
	"fmt"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/ufs/drivers"
)

const (
	// lostFilesPage is how many location records the search for lost files reads under one lock.
	lostFilesPage = 1000
	// lostFilesTime bounds that search.
	lostFilesTime = 5 * time.Second
)

// CheckStores implements proto.AdminServer.
func (m *Master) CheckStores(ctx context.Context, _ *proto.CheckStoresRequest) (*proto.CheckStoresResponse, error) {
	l := m.leader.Load()
	if l == nil {
		return nil, rpc.ToStatus(m.notLeader("check under stores"))
	}
	out := l.probeStores(ctx)
	out.Problems = append(out.Problems, l.renameProblems()...)
	out.Problems = append(out.Problems, l.lostFiles(ctx)...)
	out.Problems = append(out.Problems, m.unmappableProblems()...)
	return out, nil
}

// probeStores makes one request to every under store, concurrently. A request that is stuck in the
// kernel on a hung share cannot be canceled, so the probes are not waited for beyond rootProbeTimeout.
func (l *leadership) probeStores(ctx context.Context) *proto.CheckStoresResponse {
	ctx, cancel := l.m.h.WithTimeout(ctx, rootProbeTimeout)
	defer cancel()
	mounts := l.m.machine.Mounts().All()
	results := make([]func() error, len(mounts))
	for i, mount := range mounts {
		if l.outages.hung(mount.ID) {
			results[i] = func() error { return errHung(mount) }
			continue
		}
		var err error
		done := l.m.h.NewEvent()
		l.task("check-store", func() {
			err = l.statRoot(ctx, mount)
			done.Set()
		})
		results[i] = func() error {
			if done.Wait(ctx) != nil && !done.IsSet() {
				return errHung(mount)
			}
			return err
		}
	}
	out := &proto.CheckStoresResponse{}
	for i, mount := range mounts {
		switch err := results[i](); {
		case err == nil:
			out.HealthyMounts = append(out.HealthyMounts, uint64(mount.ID))
		case ctx.Err() != nil || l.outages.hung(mount.ID):
			out.Problems = append(out.Problems, fmt.Sprintf("the under store of %s (%s) does not respond to the leader: "+
				"check its server and the network; cached files are still served", mount.Path, mount.URI))
		default:
			out.Problems = append(out.Problems, fmt.Sprintf("the under store of %s (%s) fails on the leader: %v", mount.Path, mount.URI, err))
		}
	}
	if !l.m.RootMounted() {
		out.Problems = append(out.Problems, fmt.Sprintf("the configured under store of / (%s) is not mounted: see the leader's log", l.m.cfg.RootURI))
	}
	root, configured := l.m.machine.Mounts().At(dfs.Root), l.m.cfg.RootURI
	if root != nil && configured != "" && byName(root) != drivers.Location(configured, nil) {
		out.Problems = append(out.Problems, fmt.Sprintf("master.root.uri is %s, but %s is mounted at /: the setting "+
			"applies only to a new cluster, so change it back", configured, root.URI))
	}
	return out
}

// LostFiles describes the unpersisted files that have blocks on no live worker.
func (l *leadership) lostFiles(ctx context.Context) (problems []string) {
	lost, deadline := 0, l.m.h.Now().Add(lostFilesTime)
	for from, more := dfs.InodeID(0), true; more; more = from != 0 {
		if ctx.Err() != nil || l.m.h.Now().After(deadline) {
			problems = append(problems, "the search for lost files timed out: 'forebay fs persist --status' lists the files that wait to be persisted")
			break
		}
		files, next, err := l.m.machine.Unpersisted(from, lostFilesPage)
		if err != nil {
			return append(problems, "cannot search for lost files: "+err.Error())
		}
		for _, file := range files {
			if missing := file.Inode.Length - l.cachedBytes(file.Inode); missing > 0 {
				if lost++; lost <= maxProblems {
					problems = append(problems, fmt.Sprintf("lost file %s: %d of its %d bytes are on no live worker and in no under store: "+
						"start the workers that held them, or write the file again, or remove it", file.Path, missing, file.Inode.Length))
				}
			}
		}
		from = next
	}
	if lost > 0 && l.awaiting() {
		return []string{fmt.Sprintf("%d unpersisted files have blocks that no worker has reported yet: run doctor again once all workers have registered", lost)}
	}
	if lost > maxProblems {
		problems = append(problems, fmt.Sprintf("%d more files are lost", lost-maxProblems))
	}
	return problems
}

// unmappableProblems describes the first under-store entries whose names are not valid in a path,
// and counts the rest.
func (m *Master) unmappableProblems() (problems []string) {
	unnamed := int64(0)
	err := m.machine.EachUnmappable(func(dir dfs.Path, list *proto.Unmappable) {
		u := rpc.UnmappableFromProto(dir, list)
		u.Entries = u.Entries[:min(len(u.Entries), maxProblems-len(problems))]
		unnamed += u.Count - int64(len(u.Entries))
		u.Count = int64(len(u.Entries))
		for _, err := range u.Errors() {
			problems = append(problems, err.Error())
		}
	})
	if err != nil {
		return append(problems, "cannot read the list of unmappable entries: "+err.Error())
	}
	if unnamed > 0 {
		problems = append(problems, fmt.Sprintf("%d more under-store entries have no path: 'forebay fs ls -R' names them", unnamed))
	}
	return problems
}

// unmappableEntries returns the number of unmappable entries in all listed directories.
func (m *Master) unmappableEntries() (count int64) {
	// Doctor reports the error.
	_ = m.machine.EachUnmappable(func(_ dfs.Path, u *proto.Unmappable) { count += u.Count })
	return count
}
