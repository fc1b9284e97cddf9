package linearizability

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"path"
	"strings"
	"time"

	"github.com/forebay/forebay/linearizability/mountreads"
	"github.com/forebay/forebay/linearizability/target"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// ReadersCommand is the subcommand of forebay-lab check that must call RunReaders.
const ReadersCommand = "readers"

// readsLoad is the input of RunReaders.
type readsLoad struct {
	Seed      uint64
	Duration  time.Duration
	MinReads  int
	Store     admin.Mount // without a proxy
	Dir       string      // the scratch directory in the store
	Masters   []string
	WriterDir string // the scratch directory in a FUSE mount that does not read
	Mounts    []mountreads.Mount
}

// ReadCounts counts the outcomes of a run of package mountreads.
type ReadCounts struct {
	Succeeded  int // reads
	Failed     int // reads and replacements
	Violations int
}

// readsUpdate is a line of the output of RunReaders.
type readsUpdate struct {
	ReadCounts
	Final       bool
	Text, Error string // set only if Final is

	at int64 // when the parent received the update
}

// RunReaders is the child process of RunMountReads. It reads its parameters from in, runs package
// mountreads, and writes its progress and its result to out.
//
// The readers cannot share a process with the nemesis. A page fault that waits for a mount stops
// the whole process at the next garbage collection, including the proxies that the mount needs.
// And each restarted server would inherit and close the open files, which flushes half a write.
func RunReaders(ctx context.Context, in io.Reader, out io.Writer) error {
	var load readsLoad
	if err := json.NewDecoder(in).Decode(&load); err != nil {
		return err
	}

	conn, err := hostclient.New(hostclient.Config{Host: host.NewReal(), Config: client.Config{
		Masters: load.Masters, Identity: dfs.Identity{User: "root", Groups: []string{"root"}},
	}})
	if err != nil {
		return err
	}
	defer conn.Close()

	lines := json.NewEncoder(out)
	report, err := mountreads.Run(ctx, mountreads.Config{
		Seed: load.Seed, Duration: load.Duration, MinReads: load.MinReads,
		Mounts: load.Mounts, Replacers: load.replacers(conn),
		Progress: func(r *mountreads.Report) {
			_ = lines.Encode(readsUpdate{ReadCounts: countsOf(r)}) // The last update fails too.
		},
	})

	var text strings.Builder
	err = errors.Join(err, report.Print(&text))
	last := readsUpdate{ReadCounts: countsOf(report), Final: true, Text: text.String()}
	if err != nil {
		last.Error = err.Error()
	}
	return lines.Encode(last)
}

func countsOf(r *mountreads.Report) ReadCounts {
	succeeded, failed := r.Reads()
	return ReadCounts{Succeeded: succeeded, Failed: failed, Violations: r.Violations()}
}

// replacers returns all ways to replace a file.
func (l readsLoad) replacers(conn *client.Client) []mountreads.Replacer {
	dir := path.Join("/", sharedName, l.Dir)
	store := target.FromMount(l.Store.URI, l.Store.Options)
	writer := &target.Path{Dir: l.WriterDir}
	all := []mountreads.Replacer{
		putReplacer("go", &target.Cluster{Client: conn, Dir: dir}),
		{
			Name: "outside",
			Replace: func(ctx context.Context, name string, data []byte) error {
				return store.Put(ctx, path.Join(l.Dir, name), data, false)
			},
			Refresh: func(ctx context.Context, name string) error {
				_, err := conn.Stat(ctx, path.Join(dir, name), client.WithSyncInterval(0))
				return err
			},
		},
		putReplacer("rename-writer", writer),
		// Only this mount truncates, because readers on the same mount must see a truncation.
		{Name: "truncate-writer", Replace: writer.Rewrite},
	}

	for _, m := range l.Mounts {
		if m.CloseToOpen {
			all = append(all, putReplacer("rename-"+m.Name, &target.Path{Dir: m.Dir}))
		}
	}
	return all
}

func putReplacer(name string, files target.Files) mountreads.Replacer {
	return mountreads.Replacer{
		Name:    name,
		Replace: func(ctx context.Context, name string, data []byte) error { return files.Put(ctx, name, data, false) },
	}
}
