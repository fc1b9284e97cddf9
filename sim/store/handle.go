package store

import (
	"context"
	"io"
	"iter"
	"time"

	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/ufs"
)

// handle implements ufs.Store. A handle with a node simulates latency and faults for that node's
// requests. A handle without one accesses the files directly and instantly.
type handle struct {
	s *Store
	n *world.Node // n is nil for direct access, which has no latency or faults.
}

var (
	_ ufs.Store      = (*handle)(nil)
	_ ufs.AttrSetter = (*handle)(nil)
)

// unreachableTimeout is how long a request waits during a network partition.
const unreachableTimeout = 5 * time.Second

// checkReachable times out if the network between the node and the store is cut in either
// direction. While the store is stalled, it blocks until ctx ends.
func (h *handle) checkReachable(ctx context.Context, op, path string) error {
	for h.s.faults.Stalled && h.s.faults.Spared != h.n.Name() {
		if err := h.s.faultsChanged.Wait(ctx); err != nil {
			return dfs.Wrap(err, op, path)
		}
	}

	net := h.s.w.Net
	if !net.IsCut(h.n.Name(), h.s.name) && !net.IsCut(h.s.name, h.n.Name()) {
		return nil
	}
	if err := h.n.Sleep(ctx, unreachableTimeout); err != nil {
		return dfs.Wrap(err, op, path)
	}
	return dfs.Errorf(dfs.Unavailable, op, path, "the store is unreachable: the request timed out")
}

// wait sleeps for d. It schedules no event if d is zero.
func (h *handle) wait(ctx context.Context, d time.Duration) error {
	if d <= 0 {
		return ctx.Err()
	}
	return h.n.Sleep(ctx, d)
}

// request simulates one request. It runs do atomically at the time when the request reaches the
// store, so the effect remains even if the caller then times out or crashes. On a handle without a
// node, do runs immediately and the request is not counted.
func (h *handle) request(ctx context.Context, kind Request, path string, do func() error) error {
	if err := ctx.Err(); err != nil {
		return dfs.Wrap(err, kind.String(), path)
	}
	if h.n == nil {
		return do()
	}
	if err := h.checkReachable(ctx, kind.String(), path); err != nil {
		return err
	}

	there, back, lost, err := h.s.admit(kind, path)
	if err := h.wait(ctx, there); err != nil {
		return dfs.Wrap(err, kind.String(), path)
	}
	if err == nil {
		err = do()
	}
	if err == nil && kind.mutates() && h.s.onChange != nil {
		h.s.onChange(h.n)
	}
	if err := h.wait(ctx, back); err != nil {
		return dfs.Wrap(err, kind.String(), path)
	}
	if err == nil && lost {
		h.s.counts.Errors++
		return dfs.Errorf(dfs.Unavailable, kind.String(), path, "the response was lost: try again")
	}
	return err
}

// Stat implements ufs.Store.
func (h *handle) Stat(ctx context.Context, path string) (e ufs.Entry, err error) {
	err = h.request(ctx, Stat, path, func() error { e, err = h.s.Peek(path); return err })
	return e, err
}

// listPage is the number of entries in one response to a listing.
var listPage = host.NewLimit("store.listPage", 1000, 1)

func (h *handle) pageEntries() int {
	if h.n == nil {
		return listPage.Default
	}
	return listPage.On(h.n)
}

// List implements ufs.Store. Each page is one request, and a failed page ends the listing.
// Concurrent changes may or may not be visible.
func (h *handle) List(ctx context.Context, dir, after string) iter.Seq2[ufs.Entry, error] {
	return func(yield func(ufs.Entry, error) bool) {
		for {
			var entries []ufs.Entry
			err := h.request(ctx, List, dir, func() (err error) {
				entries, err = h.s.files.page(dir, after, h.pageEntries())
				return err
			})
			if err != nil {
				yield(ufs.Entry{}, err)
				return
			}

			for _, e := range entries {
				if !yield(e, nil) {
					return
				}
			}

			if len(entries) < h.pageEntries() {
				return
			}
			after = entries[len(entries)-1].Name
		}
	}
}

// Open implements ufs.Store. The reader is unaffected by later changes to the path. A range past
// the end is empty.
func (h *handle) Open(ctx context.Context, path string, offset, length int64) (io.ReadCloser, error) {
	return h.open(ctx, path, offset, length, h.s.files.lookup)
}

// open opens the file that lookup returns when the request reaches the store.
func (h *handle) open(
	ctx context.Context, path string, offset, length int64, lookup func(op, path string) (*node, error),
) (io.ReadCloser, error) {
	var r *reader
	err := h.request(ctx, Open, path, func() error {
		n, err := lookup("open", path)
		switch {
		case err != nil:
			return err
		case n.dir:
			return dfs.Errorf(dfs.IsDirectory, "open", path, "only objects can be read")
		case !n.hasContent():
			return ufs.ErrIsSymlink("open", path)
		case offset < 0 || length < 0:
			return dfs.Errorf(dfs.InvalidArgument, "open", path, "range %d+%d: both must be at least 0", offset, length)
		}

		from := min(offset, n.size)
		r = &reader{h: h, ctx: ctx, path: path, n: n, at: from, end: from + min(length, n.size-from)}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return r, nil
}

// Create implements ufs.Store. It sends no request.
func (h *handle) Create(ctx context.Context, path string, o ufs.CreateOptions) (ufs.Writer, error) {
	if err := ufs.CheckFilePath("create", path); err != nil {
		return nil, err
	}
	return &writer{h: h, ctx: ctx, path: path, symlink: o.Symlink}, nil
}

// MeasureEnforcement implements ufs.Enforcer. It returns what the model says.
func (h *handle) MeasureEnforcement(context.Context) (ufs.Enforcement, error) {
	c := h.s.model.Conditions
	return ufs.Enforcement{
		Absent: c != Ignored, Fingerprint: c != Ignored, Missing: c == Enforced, Large: c != Ignored,
		Target: true, Source: true,
	}, nil
}

// Remove implements ufs.Store.
func (h *handle) Remove(ctx context.Context, path string) error {
	return h.request(ctx, Remove, path, func() error { return h.s.files.remove(path) })
}

// Rename implements ufs.Store.
func (h *handle) Rename(ctx context.Context, from, to string, o ufs.RenameOptions) error {
	return h.request(ctx, Rename, from, func() error {
		if o.NoReplace && from != to && h.s.files.get(to) != nil && h.s.files.get(from) != nil {
			return ufs.ErrExists("rename", to)
		}
		if o.IfReplaces && h.s.files.get(from) != nil {
			if err := h.s.files.check(to, o.Condition()); err != nil {
				return err
			}
		}
		return h.s.files.rename(from, to, h.s.clock())
	})
}

// Mkdir implements ufs.Store.
func (h *handle) Mkdir(ctx context.Context, path string, a ufs.Attributes) error {
	return h.request(ctx, Mkdir, path, func() error {
		existed := h.s.files.get(path) != nil
		if existed && a.Exclusive {
			return ufs.ErrExists("mkdir", path)
		}

		err := h.s.files.mkdir("mkdir", path, a.Mode, h.s.clock())
		if err == nil && !existed {
			n := h.s.files.get(path)
			n.owner, n.group = a.Owner, a.Group
			n.marker = true
			h.s.files.set(path, n)
		}
		return err
	})
}

// Symlink implements ufs.Symlinker.
func (h *handle) Symlink(ctx context.Context, path, target string, a ufs.Attributes) error {
	return h.request(ctx, Create, path, func() error {
		if h.s.files.get(path) != nil {
			return ufs.ErrExists("symlink", path)
		}
		if err := h.s.files.canCreate(path); err != nil {
			return err
		}
		link := &node{symlink: target, mode: 0o777, owner: a.Owner, group: a.Group, modTime: h.s.clock()}
		return h.s.files.put("symlink", path, link)
	})
}

// SetAttr implements ufs.AttrSetter. It does not validate the owner or the group.
func (h *handle) SetAttr(
	ctx context.Context, path string, mode *uint32, owner, group *string, modTime *time.Time,
) error {
	return h.request(ctx, SetAttr, path, func() error {
		old, err := h.s.files.lookup("set attributes", path)
		if err != nil {
			return err
		}

		n := *old
		if mode != nil {
			n.mode = *mode & 0o7777
		}
		if owner != nil {
			n.owner = *owner
		}
		if group != nil {
			n.group = *group
		}
		if modTime != nil {
			n.modTime = *modTime
		}

		h.s.files.set(path, &n)
		return nil
	})
}

// Close implements ufs.Store. It does nothing.
func (h *handle) Close() error { return nil }
