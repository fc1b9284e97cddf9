package snapshotjob

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/jobclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/snapshot"
	"github.com/forebay/forebay/system/snapshot/repository"
	"github.com/forebay/forebay/system/ufs"
)

// position is where a walk continues: after the name After in the directory Dir, which is relative
// to the snapshot's root, or at the subdirectories of Dir if Listed is set.
type position struct {
	Dir, After string
	Listed     bool
}

// Limits of a walk. It remembers wideNames subdirectories, and lists listAhead of them at once, in
// each of the upper wideLevels. Below, it remembers listAhead and lists one.
const (
	wideLevels = 8
	wideNames  = 4096
	listAhead  = 16
)

var errStepOver = errors.New("the step has done enough")

// walker visits the namespace in the order of manifest keys. It enters exactly the directories that
// it has recorded, and reads their names back from the unfinished manifest if it does not remember
// them. So every entry has a parent, however the tree changes.
type walker struct {
	*recorder
	until time.Time
}

// walk adds a part of the tree to the manifest.
func (c *creation) walk(ctx context.Context) error {
	r, err := c.newRecorder(ctx)
	if err != nil {
		return err
	}

	w := &walker{recorder: r}
	err = w.resume(r.ctx)
	if err == nil || errors.Is(err, errStepOver) {
		err = r.finish(err == nil)
	}
	r.stop()

	if errors.Is(err, errSwept) {
		return c.startOver(ctx)
	}
	if err != nil {
		return err
	}

	// If the directory had moved, its subdirectories would have seemed empty.
	root, err := c.Client.Stat(ctx, string(c.dir()), client.WithoutSync())
	if err != nil {
		return err
	}
	if !root.IsDir() || uint64(root.MountID) != c.source.DataMount || root.UfsPath != c.source.DataDir {
		return c.errorf(dfs.Conflict, c.dir(), "the directory was replaced: create the snapshot again")
	}
	return c.Pace(ctx, 1, 1) // The next step would not know this one's debt.
}

func (w *walker) resume(ctx context.Context) error {
	at := w.Position
	if !at.Listed {
		if _, err := w.listFrom(ctx, at.Dir, at.After, nil); err != nil {
			return err
		}
	}

	for dir, after := at.Dir, ""; ; dir, after = ufs.Split(dir) {
		if err := w.enterRecorded(ctx, dir, after); err != nil {
			return err
		}
		if err := w.leave(ctx, dir); err != nil || dir == "" {
			return err
		}
	}
}

// limitsIn returns how many subdirectories of dir are remembered, and how many are listed at once.
func limitsIn(dir string) (names, ahead int) {
	if strings.Count(dir, "/") < wideLevels {
		return wideNames, listAhead
	}
	return listAhead, 1
}

// enterRecorded visits the subdirectories of dir that the manifest has after a name.
func (w *walker) enterRecorded(ctx context.Context, dir, after string) error {
	limit, _ := limitsIn(dir)
	for {
		names, err := w.subdirectories(dir, after, limit)
		if err != nil {
			return err
		}
		if err := w.enter(ctx, dir, names); err != nil || len(names) < limit {
			return err
		}
		after = names[limit-1]
	}
}

// enter visits the named subdirectories of dir.
func (w *walker) enter(ctx context.Context, dir string, names []string) error {
	_, ahead := limitsIn(dir)
	for group := range slices.Chunk(names, ahead) {
		pages := make([]*jobclient.Page, len(group))
		err := repository.ForEach(ctx, w.Host, len(group), func(i int) (err error) {
			pages[i], err = w.fetch(ctx, ufs.Join(dir, group[i]), "")
			return err
		})

		for i := 0; i < len(group) && err == nil; i++ {
			err = w.visit(ctx, ufs.Join(dir, group[i]), pages[i])
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (w *walker) visit(ctx context.Context, dir string, first *jobclient.Page) error {
	names, err := w.listFrom(ctx, dir, "", first)
	if err != nil {
		return err
	}
	first.Entries = nil

	err = w.enter(ctx, dir, names)
	if limit, _ := limitsIn(dir); err == nil && len(names) == limit {
		err = w.enterRecorded(ctx, dir, names[limit-1])
	}
	if err != nil || len(names) == 0 {
		return err
	}
	return w.leave(ctx, dir)
}

// leave looks at a directory again after its subdirectories. If it has become private meanwhile,
// they may have had files that were never public.
func (w *walker) leave(ctx context.Context, dir string) error {
	s, err := w.Client.Stat(ctx, string(w.absolute(dir)), client.WithoutSync())
	if repository.IsMissing(err) {
		return nil
	}
	if err == nil {
		narrowAccess(w.Record, s)
	}
	return err
}

// fetch returns a page of a directory, which is empty if the directory has been removed.
func (w *walker) fetch(ctx context.Context, dir, after string) (*jobclient.Page, error) {
	page, err := jobclient.For(w.Client).ListPage(ctx, w.absolute(dir), after)
	if dir != "" && repository.IsMissing(err) {
		return &jobclient.Page{}, nil
	}
	return page, err
}

// listFrom records the entries of dir after a name, and returns the first subdirectories among
// them. page is the first page, or nil.
func (w *walker) listFrom(ctx context.Context, dir, after string, page *jobclient.Page) (names []string, err error) {
	limit, _ := limitsIn(dir)
	for ; ; after, page = page.Next, nil {
		if page == nil {
			page, err = w.fetch(ctx, dir, after)
			if err != nil {
				return nil, err
			}
		}
		if err := w.checkDirectory(page); err != nil {
			return nil, err
		}

		for _, s := range page.Entries {
			if s.IsDir() && s.Name != snapshot.DirName && len(names) < limit {
				names = append(names, s.Name)
			}
			if err := w.add(ufs.Join(dir, s.Name), s); err != nil {
				return nil, err
			}
			if err := w.reach(position{Dir: dir, After: s.Name}); err != nil {
				return nil, err
			}
		}

		if page.Next == "" {
			return names, w.reach(position{Dir: dir, Listed: true})
		}
	}
}

// reach notes the walk's progress, and returns errStepOver if the step should end there. The step's
// time runs from its first progress, because resuming takes long in a slow store.
func (w *walker) reach(p position) error {
	w.Position = p
	now := w.Host.Now()
	if w.until.IsZero() {
		w.until = now.Add(stepTime)
	}
	if now.After(w.until) {
		return errStepOver
	}
	return nil
}

func (w *walker) checkDirectory(page *jobclient.Page) error {
	if page.Dir != nil {
		narrowAccess(w.Record, page.Dir)
	}

	for _, err := range page.Unmappable.Errors() {
		if !w.Spec.SkipUnmappable {
			return w.errorf(dfs.UnsupportedFeature, "", "%v, or leave it out with --skip-unmappable", err)
		}
		w.Warn(err.Error())
	}
	w.Totals.Skipped += page.Unmappable.Count
	return nil
}

func narrowAccess(record *proto.DatasetSnapshot, s *dfs.FileStatus) {
	snapshot.NarrowAccess(record, s.IsDir(), ufs.Attributes{Mode: s.PlainMode(), Owner: s.Owner, Group: s.Group})
}
