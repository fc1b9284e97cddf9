package namespace

import (
	"cmp"
	"context"
	"math"
	"slices"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/proto"
)

// Share is a directory's share of the cache, in hundredths of a percent. A Max of 0 means no limit,
// and the zero value means that the directory has no share.
type Share struct{ Guaranteed, Max int64 }

const (
	// WholeCache is 100% in the unit of Share.
	WholeCache = 10_000
	// MaxShares limits the number of cache shares, each of which is in every heartbeat and has its
	// own metrics.
	MaxShares = 256
)

// metaShares is the key in TableMeta of the concatenated IDs of the directories with a share. A
// removed directory stays in it until the next SetShare.
var metaShares = []byte("shares")

const (
	opSetShare   = "set cache share"
	shareIDBytes = 8
)

// DirectoryShare is a directory that has a cache share.
type DirectoryShare struct {
	Share
	ID   dfs.InodeID
	Path dfs.Path
}

// Shares returns the directories that have a cache share, by path.
func Shares(r inodestore.Reader) ([]DirectoryShare, error) {
	return directoryShares(r, r.Record, func(n *inodestore.Inode) (Usage, error) { return UsageOf(r, n) })
}

func directoryShares(
	t tree, record recordReader, usageOf func(*inodestore.Inode) (Usage, error),
) (dirs []DirectoryShare, err error) {
	ids, err := record(inodestore.TableMeta, metaShares)
	if err != nil {
		return nil, err
	}

	for ; len(ids) >= shareIDBytes; ids = ids[shareIDBytes:] {
		dir, err := directoryByID(t, record, dfs.InodeID(keyID(ids[:shareIDBytes])))
		if dfs.IsKind(err, dfs.NotFound) {
			continue
		} else if err != nil {
			return nil, err
		}

		u, err := usageOf(dir.Inode)
		if err != nil {
			return nil, err
		}
		dirs = append(dirs, DirectoryShare{u.Share, dir.Inode.ID, dir.Path})
	}

	slices.SortFunc(dirs, func(a, b DirectoryShare) int { return cmp.Compare(a.Path, b.Path) })
	return dirs, nil
}

// directoryByID returns NotFound if the directory or one of its ancestors was removed.
func directoryByID(t tree, record recordReader, id dfs.InodeID) (File, error) {
	if id == dfs.RootID {
		root, err := t.Child(0, "")
		return File{dfs.Root, root}, err
	}

	n, err := inodeByID(t, record, id)
	if n == nil {
		return File{}, cmp.Or[error](err, dfs.Errorf(dfs.NotFound, "find path", "", "directory %d was removed", id))
	}
	p, err := pathOf(t, record, n)
	return File{p, n}, err
}

// SetShare changes the limits of the directory at p that are present in op. It returns
// PermissionDenied unless r is the superuser, InvalidArgument for impossible limits, and NoSpace if
// the guarantees would exceed the cache or there are MaxShares others.
func (e *Evaluator) SetShare(ctx context.Context, r Request, p dfs.Path, op *proto.SetShare) (Outcome, error) {
	var out Outcome
	var err error
	out.Proposal, err = e.do(ctx, r, []dfs.Path{p}, func(t *txn) error {
		if !r.super() {
			return dfs.Errorf(dfs.PermissionDenied, opSetShare, string(p), "only the superuser may change cache shares")
		}

		f, err := lookup(e.view, &r, p)
		if err == nil {
			err = f.mustExist(opSetShare, p)
		}
		if err != nil {
			return dfs.Wrap(err, opSetShare, string(p))
		}
		if !f.inode.IsDir() {
			return dfs.Errorf(dfs.NotDirectory, opSetShare, string(p), "only a directory can have a cache share")
		}

		share := &t.editUsage(f.inode.ID).Share
		if err := share.change(op, p); err != nil {
			return err
		}

		mount, _ := e.m.Mounts().Resolve(p)
		if *share != (Share{}) && mount == nil && len(e.m.Mounts().Below(p)) == 0 {
			return dfs.Errorf(dfs.InvalidArgument, opSetShare, string(p),
				"shares apply only to files in under-store mounts: mount a store here first")
		}

		out.Inode, t.result.inode = f.inode, f.inode.ID
		return t.indexShare(DirectoryShare{*share, f.inode.ID, p})
	})
	return out, err
}

// change validates op and applies it to s. An error can leave s partly changed.
func (s *Share) change(op *proto.SetShare, p dfs.Path) error {
	set := func(limit *int64, percent *float64) error {
		if percent == nil {
			return nil
		}
		if valid := *percent == 0 || (*percent >= 0.01 && *percent <= 100); !valid {
			return dfs.Errorf(dfs.InvalidArgument, opSetShare, string(p),
				"a limit of %v%%: want 0.01%% to 100%%, or 0 for none", *percent)
		}
		*limit = int64(math.Round(*percent * WholeCache / 100))
		return nil
	}

	if err := cmp.Or(set(&s.Guaranteed, op.GuaranteedPercent), set(&s.Max, op.MaxPercent)); err != nil {
		return err
	}
	if s.Max > 0 && s.Guaranteed > s.Max {
		return dfs.Errorf(dfs.InvalidArgument, opSetShare, string(p),
			"the guarantee of %v%% exceeds the maximum of %v%%: change both", Percent(s.Guaranteed), Percent(s.Max))
	}
	return nil
}

// Percent converts a limit of a Share to a percentage.
func Percent(limit int64) float64 { return float64(limit) * 100 / WholeCache }

// indexShare updates metaShares for a changed share, if that fits beside the others.
func (t *txn) indexShare(changed DirectoryShare) error {
	dirs, err := directoryShares(t.e.view, t.e.view.Record, func(n *inodestore.Inode) (Usage, error) {
		u, err := t.e.usage(n.ID)
		if err != nil {
			return Usage{}, err
		}
		return u.Usage, nil
	})
	if err != nil {
		return err
	}

	ids := []byte{}
	left := int64(WholeCache)
	for _, d := range dirs {
		if d.ID != changed.ID {
			ids = append(ids, idKey(uint64(d.ID))...)
			left -= d.Guaranteed
		}
	}

	switch {
	case changed.Share == Share{}:
	case changed.Guaranteed > left:
		return dfs.Errorf(dfs.NoSpace, opSetShare, string(changed.Path),
			"the other guarantees leave only %v%% of the cache: see 'forebay fs share ls', and lower one",
			Percent(left))
	case len(ids) >= MaxShares*shareIDBytes:
		return dfs.Errorf(dfs.NoSpace, opSetShare, string(changed.Path),
			"a cluster can have %d cache shares: remove one with 'forebay fs share clear'", MaxShares)
	default:
		ids = append(ids, idKey(uint64(changed.ID))...)
	}

	t.putRecord(inodestore.TableMeta, metaShares, ids)
	return nil
}
