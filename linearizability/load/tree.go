package load

import (
	"context"
	"strings"

	"github.com/forebay/forebay/linearizability/history"
	"github.com/forebay/forebay/linearizability/model"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// names is a small set, so that the clients' operations conflict.
var names = []string{"a", "b", "c"}

// path returns a random path of one to three components.
func (w *worker) path() string {
	p := names[w.rng.IntN(len(names))]
	for range w.rng.IntN(3) {
		p += "/" + names[w.rng.IntN(len(names))]
	}
	return p
}

// at returns the absolute path for a path that is relative to s.dir.
func (s *subject) at(path string) dfs.Path {
	if path == "" {
		return s.dir
	}
	return s.dir + "/" + dfs.Path(path)
}

// treeOp performs one random operation on a tree.
func (w *worker) treeOp(ctx context.Context, s *subject) {
	o := &history.Op{Path: w.path()}
	p := s.at(o.Path)
	switch n := w.roll(); {
	case n < 25:
		w.stat(ctx, s, o)
	case n < readPercent:
		w.list(ctx, s, o)
	case n < 64:
		o.Kind = history.Mkdir
		w.do(ctx, s, o, func(ctx context.Context) (string, error) {
			return "", w.c.Mkdir(ctx, string(p), client.WithWriteType(dfs.WriteMustCache))
		})
	case n < 75:
		w.create(ctx, s, o)
	case n < 87:
		w.rename(ctx, s, o)
	case n < 95:
		w.remove(ctx, s, o)
	default:
		o.Kind = history.Chmod
		o.Mode = uint32(0o400 + w.rng.IntN(0o400))
		w.do(ctx, s, o, func(ctx context.Context) (string, error) {
			return "", w.c.SetAttr(ctx, string(p), client.Attributes{Mode: &o.Mode})
		})
	}
}

// stat records a Stat, formatted as the model formats it so that the checker can compare strings.
func (w *worker) stat(ctx context.Context, s *subject, o *history.Op) {
	o.Kind = history.Stat
	w.do(ctx, s, o, func(ctx context.Context) (string, error) {
		found, err := w.c.Stat(ctx, string(s.at(o.Path)))
		if err != nil {
			return "", err
		}
		return entry(found), nil
	})
}

// list lists a directory and records the result. Half of the time it lists the tree's root, where
// most changes are visible.
func (w *worker) list(ctx context.Context, s *subject, o *history.Op) {
	o.Kind = history.List
	if w.rng.IntN(2) == 0 {
		o.Path = ""
	}

	w.do(ctx, s, o, func(ctx context.Context) (string, error) {
		var all []string
		for e, err := range w.c.List(ctx, string(s.at(o.Path))) {
			if err != nil {
				return "", err
			}
			all = append(all, entry(e))
		}
		return strings.Join(all, " "), nil
	})
}

// entry formats a status for Op.Found.
func entry(s *dfs.FileStatus) string {
	return model.Entry(s.Path.Name(), s.IsDir(), s.Completed, s.Mode)
}

// rename renames between random paths, including onto the source, below it, and over existing
// entries. Most renames fail, and the errors are checked like any other result. A quarter use
// WithNoReplace.
func (w *worker) rename(ctx context.Context, s *subject, o *history.Op) {
	o.Kind = history.Rename
	o.To = w.path()
	var opts []client.RenameOption
	if w.rng.IntN(4) == 0 {
		o.Only = history.OnlyNew
		opts = append(opts, client.WithNoReplace())
	}
	w.do(ctx, s, o, func(ctx context.Context) (string, error) {
		return "", w.c.Rename(ctx, string(s.at(o.Path)), string(s.at(o.To)), opts...)
	})
}

// remove records a Remove. A third are recursive, which must appear atomic even though the master
// purges the subtree later.
func (w *worker) remove(ctx context.Context, s *subject, o *history.Op) {
	o.Kind = history.Remove
	recursive := w.rng.IntN(3) == 0
	if !recursive {
		o.Only = history.OnlyEmpty
	}
	w.do(ctx, s, o, func(ctx context.Context) (string, error) {
		return "", w.c.Remove(ctx, string(s.at(o.Path)), client.RemoveOptions{Recursive: recursive})
	})
}

// create creates and completes a file within one deadline, and records both operations. If Close
// has an unknown outcome, the writer sends AbandonFile in the background, which is recorded as a
// third operation with unknown outcome.
func (w *worker) create(ctx context.Context, s *subject, o *history.Op) {
	ctx, cancel := w.withDeadline(ctx)
	defer cancel()

	w.seq++
	o.Kind, o.Token = history.Create, w.seq<<12|w.id+1
	var file *client.Writer
	w.timed(ctx, s, o, func(ctx context.Context) (_ string, err error) {
		file, err = w.c.Create(ctx, string(s.at(o.Path)), client.WithWriteType(dfs.WriteMustCache))
		return "", err
	})
	if o.Result != history.OK {
		return
	}

	done := &history.Op{Kind: history.Complete, Token: o.Token}
	w.timed(ctx, s, done, func(context.Context) (string, error) { return "", file.Close() })

	if done.Result == history.Unknown {
		abandon := *done
		abandon.Kind = history.Abandon
		w.cfg.Record.Op(&abandon)
	}
}
