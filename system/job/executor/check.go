package executor

import (
	"context"
	"fmt"
	"iter"
	"strings"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
)

// A check compares directory by directory, since an under store lists a thousand entries as fast as it tells of one. Both sides change while it
// looks. So what seems to differ is looked at again after a pause, and counts only if it still does.

// asKnown has the namespace say what it believes.
// Every question of a check to the namespace has to carry it, but for that of a repair: a single one without it may compare the path with the store, and bring the two in
// line before their difference is told.
var asKnown = []client.Option{client.WithoutSync()}

const (
	suspectsAtOnce = 1000            // that wait for their second look
	suspectPause   = 2 * time.Second // longer than what lies between a change of the store and the master's word of it
)

// check compares a directory's entries with the under store's, and of a file the bytes that workers have, if that was asked for. A file that was
// named itself, or by a pattern, has no directory that is compared.
// Each directory of the range is visited for its entries, and each file for its bytes. So a file that differs is met twice: findings.files
// counts it, and run takes it from those that are done.
func check(t *try, ctx context.Context, s *dfs.FileStatus) (outcome, error) {
	f := &findings{}
	if s.IsDir() {
		err := t.compareDirectory(ctx, s, f)
		if err == nil {
			t.tell(f)
		}
		return outcome{}, err
	}
	root := t.job.Roots[t.task.Range.GetRoot()]
	if s.Path == dfs.Path(root.Path) || !job.Takes(root, s.Path.Parent()) {
		if !certain(s) {
			return outcome{unchanged: true}, nil
		}
		e, err := t.storeEntry(ctx, s)
		if err != nil {
			return outcome{}, err
		}
		if differs(s, e) != "" {
			if err = t.confirm(ctx, []suspect{{s.Path, s, e}}, f); err == nil {
				t.tell(f)
			}
			return outcome{unchanged: true}, err
		}
	}
	if !t.job.Spec.Data || !certain(s) || s.Length == 0 {
		return outcome{unchanged: true}, nil
	}
	return t.compareBytes(ctx, s)
}

// findings is what one look has found. It counts when the look is over: one that fails is begun anew, and finds the same again.
type findings struct {
	differ int64    // paths
	files  int64    // of those, that the namespace knows
	texts  []string // the first of them
}

// tell adds findings to what the try reports.
func (t *try) tell(f *findings) {
	for _, text := range f.texts {
		t.warn(text)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.counts.Failed += f.differ
	t.wrong += f.files
}

// certain tells whether the under store must have a file as the namespace has it. What is being written, or waits to be persisted, it may
// have otherwise or not at all.
func certain(s *dfs.FileStatus) bool {
	return !s.MountPoint && s.MountID != 0 && s.Persist == dfs.Persisted && (s.IsDir() || s.Completed)
}

// suspect is a path of which the two sides seem to say different things; nil: nothing.
// A suspect is worth a second look and nothing more: the store is asked some time after the namespace, or before it, and a file that was written
// in between differs though nothing is wrong.
type suspect struct {
	path  dfs.Path
	known *dfs.FileStatus
	there *proto.StoreEntry
}

// differs says how what the under store has is not what the namespace has; "": it is the same.
// Sizes come before fingerprints, since they say more to people. Where the store cannot tell a size (below 0) only presence and type are compared.
func differs(known *dfs.FileStatus, there *proto.StoreEntry) string {
	switch {
	case known == nil && there == nil:
		return ""
	case known == nil:
		return "the namespace does not know it"
	case !certain(known):
		return ""
	case there == nil:
		return "the under store does not have it"
	case known.IsDir() && there.Directory:
		return ""
	case known.IsDir():
		return "the under store has a file where the namespace has a directory"
	case there.Directory:
		return "the under store has a directory where the namespace has a file"
	case known.Symlink() != string(there.Symlink):
		return fmt.Sprintf("its link target is %q in the under store and %q in the namespace", there.Symlink, known.Symlink())
	case there.Size >= 0 && there.Size != known.Length:
		return fmt.Sprintf("the under store has %d bytes, the namespace %d", there.Size, known.Length)
	case there.Size >= 0 && there.Fingerprint != known.Fingerprint:
		return "the under store has another content"
	}
	return ""
}

// compareDirectory goes through both lists side by side: each is in the order of names, and one entry of each is held.
// So a directory of any size takes the same memory, but for the suspects, of which there are suspectsAtOnce at most. A mistake of the order would
// show as differences on both sides; the second look, which asks path by path, would find none.
func (t *try) compareDirectory(ctx context.Context, dir *dfs.FileStatus, f *findings) error {
	if dir.MountID == 0 { // no under store has a part in it
		return nil
	}
	if err := t.budget.take(ctx, 0, 1); err != nil {
		return err
	}
	there, stop := iter.Pull2(t.c.StoreEntries(ctx, dir))
	defer stop()
	var suspects []suspect
	var failed error
	met := 0
	next := func() *proto.StoreEntry {
		if met++; met%listPageEntries == 0 && failed == nil {
			failed = t.budget.take(ctx, 0, 1)
		}
		e, err, ok := there()
		if ok && err != nil {
			failed = err
		}
		if !ok || failed != nil {
			return nil
		}
		return e
	}
	e := next()
	suspected := func(known *dfs.FileStatus, there *proto.StoreEntry) error {
		if differs(known, there) == "" {
			return nil
		}
		s := suspect{known: known, there: there}
		if known != nil {
			s.path = known.Path
		} else if s.path = dir.Path.Join(there.Name); dfs.CheckName(there.Name) != nil {
			return nil // no path can carry it
		}
		if suspects = append(suspects, s); len(suspects) < suspectsAtOnce {
			return nil
		}
		all := suspects
		suspects = nil
		return t.confirm(ctx, all, f)
	}
	for s, err := range t.c.List(ctx, dir.Path, asKnown...) {
		if dfs.IsKind(err, dfs.NotFound) {
			return nil // removed meanwhile
		}
		if err != nil {
			return err
		}
		for ; e != nil && e.Name < s.Name; e = next() {
			if err := suspected(nil, e); err != nil {
				return err
			}
		}
		if failed != nil { // what comes behind it would seem to be missing
			return failed
		}
		var same *proto.StoreEntry
		if e != nil && e.Name == s.Name {
			same, e = e, next()
		}
		if err := suspected(s, same); err != nil {
			return err
		}
	}
	for ; e != nil; e = next() {
		if err := suspected(nil, e); err != nil {
			return err
		}
	}
	if failed != nil {
		return failed
	}
	return t.confirm(ctx, suspects, f)
}

// storeEntry asks the under store for one path.
func (t *try) storeEntry(ctx context.Context, s *dfs.FileStatus) (*proto.StoreEntry, error) {
	if err := t.budget.take(ctx, 0, 1); err != nil {
		return nil, err
	}
	return t.c.StoreEntry(ctx, s)
}

// confirm looks at suspects once more, after a pause. Those that still differ are told, or mended.
// An error ends it, and the whole directory is compared again: what was found by then is in f alone, which nobody counts before the end. Only
// what was mended is counted at once, since another look would not find it.
func (t *try) confirm(ctx context.Context, suspects []suspect, f *findings) error {
	if len(suspects) == 0 {
		return nil
	}
	if err := t.h.Sleep(ctx, suspectPause); err != nil {
		return err
	}
	for _, s := range suspects {
		known, err := t.c.Stat(ctx, s.path, asKnown...)
		if dfs.IsKind(err, dfs.NotFound) || dfs.IsKind(err, dfs.NotDirectory) {
			known = nil
		} else if err != nil {
			return err
		}
		if (known == nil) != (s.known == nil) {
			continue // it came or went meanwhile, as it should
		}
		at := known
		if at == nil { // its place in the store follows from its directory's
			dir, err := t.c.Stat(ctx, s.path.Parent(), asKnown...)
			if dfs.IsKind(err, dfs.NotFound) || dfs.IsKind(err, dfs.NotDirectory) {
				continue // it went with its directory
			} else if err != nil {
				return err
			}
			at = &dfs.FileStatus{Path: s.path, MountID: dir.MountID, UfsPath: strings.TrimPrefix(dir.UfsPath+"/"+s.path.Name(), "/")}
		}
		there, err := t.storeEntry(ctx, at)
		if err != nil {
			return err
		}
		if how := differs(known, there); how != "" {
			if err := t.settle(ctx, s.path, known, there, how, f); err != nil {
				return err
			}
		}
	}
	return nil
}

// settle tells of a difference, or mends it if that loses nothing.
// A repair changes the namespace and never the store: it does what any access does to a path whose metadata is old (WithSyncInterval), by
// the same rules.
func (t *try) settle(ctx context.Context, p dfs.Path, known *dfs.FileStatus, there *proto.StoreEntry, how string, f *findings) error {
	mended := false
	if t.job.Spec.Repair {
		keep, err := t.onlyHere(ctx, known, there)
		if err != nil {
			return err
		}
		if keep != "" {
			how += ", and " + keep
		} else {
			if err := t.budget.take(ctx, 0, 1); err != nil {
				return err
			}
			_, err := t.c.Stat(ctx, p, fresh) // it brings the path in line with the store
			if err != nil && !dfs.IsKind(err, dfs.NotFound) {
				return err
			}
			mended = true
		}
	}
	if mended { // which no further look would find
		t.warn(fmt.Sprintf("mended: %s: %s", p, how))
		t.mu.Lock()
		t.counts.Mended++
		t.mu.Unlock()
		return nil
	}
	f.differ++
	if known != nil && !known.IsDir() {
		f.files++
	}
	if len(f.texts) < maxTryProblems {
		f.texts = append(f.texts, fmt.Sprintf("%s: %s", p, how))
	}
	return nil
}

// onlyHere says what would be lost if the namespace followed the under store at a path; "": nothing. The store may have lost a file of which workers
// have copies: those are then the last ones, and it is for people to say whether the file was to go.
// It errs on the side of keeping: a worker that is away may come back with the only copy. One that was told to leave is not expected back, and would
// hold up repairs for ever.
func (t *try) onlyHere(ctx context.Context, known *dfs.FileStatus, there *proto.StoreEntry) (string, error) {
	if known == nil || there != nil && !there.Directory && !known.IsDir() {
		return "", nil
	}
	if known.IsDir() {
		for s, err := range t.c.List(ctx, known.Path, asKnown...) {
			if err != nil {
				return "", err
			}
			return fmt.Sprintf("the namespace has %s in it: mend or remove that first", s.Name), nil
		}
		return "", nil
	}
	holders, err := t.c.Holders(ctx, known)
	if err != nil {
		return "", err
	}
	if len(holders) > 0 {
		return fmt.Sprintf("%v may have the last copy: copy it elsewhere with `forebay fs cp`, or remove it", holders), nil
	}
	workers, err := t.c.Workers(ctx)
	for _, w := range workers {
		if !w.Live && !w.Leaving {
			return fmt.Sprintf("%s, which is lost, may have the last copy: start it again, or remove the file", w.Address), nil
		}
	}
	return "", err
}

// compareBytes has the workers that hold a file compare it with the under store's. Copies that differ are dropped by a repair.
// The job's budget is charged once for the file, though every holder reads from the store what it has. What was not held, and so not read, is
// given back.
func (t *try) compareBytes(ctx context.Context, s *dfs.FileStatus) (outcome, error) {
	spent := func(int64) {}
	if turn := t.budget.fetches(); turn != nil {
		var err error
		if spent, err = turn(ctx, s.Length); err != nil {
			return outcome{}, err
		}
	}
	compared, wrong, err := t.c.CompareCached(ctx, s, t.job.Spec.Repair)
	if err == nil { // else the store was asked, and nobody knows for how much
		spent(compared)
	}
	if dfs.IsKind(err, dfs.Stale) || dfs.IsKind(err, dfs.NotFound) { // that the store has another content is found with its directory
		err = nil
	}
	if err != nil || len(wrong) == 0 {
		return outcome{bytes: compared, unchanged: true}, err
	}
	how := "workers have other bytes than the under store: " + strings.Join(wrong, ", ")
	if !t.job.Spec.Repair {
		return outcome{bytes: compared}, dfs.Errorf(dfs.DataLost, "compare", string(s.Path), "%s", how)
	}
	t.warn("mended: " + string(s.Path) + ": " + how)
	t.mu.Lock()
	t.counts.Mended++
	t.mu.Unlock()
	return outcome{bytes: compared, unchanged: true}, nil
}
