package executor

import (
	"context"
	"fmt"
	"iter"
	"strings"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/client/jobclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
)

// A check job compares the namespace with the under store one whole directory at a time, because an
// under store lists a thousand entries in one request. Both sides can change during the comparison,
// so each apparent difference (a suspect) is checked again after a pause.

// noSync makes a client call read the namespace without syncing metadata from the under store. A
// check job must use it for every read, except when repairing, or the sync would hide the
// difference.
var noSync = client.WithoutSync

const (
	// suspectPause is the wait before rechecking. It exceeds the usual delay between a change in
	// the under store and its journal entry.
	suspectPause = 2 * time.Second
)

// suspectsAtOnce is how many apparent differences are collected before they are rechecked.
var suspectsAtOnce = host.NewLimit("executor.suspectsAtOnce", 1000, 1)

// check compares a directory's entries with the under store. For a file, it compares the cached
// bytes if the job has Data set. A file's metadata is normally compared as part of its directory,
// but is compared here if the job names the file directly or by a pattern.
func check(t *attempt, ctx context.Context, s *dfs.FileStatus) (outcome, error) {
	f := &findings{}
	if s.IsDir() {
		err := t.compareDirectory(ctx, s, f)
		if err == nil {
			t.addFindings(f)
		}
		return outcome{}, err
	}

	root := t.job.Roots[t.task.Range.GetRoot()]
	if s.Path == dfs.Path(root.Path) || !job.Includes(root, s.Path.Parent()) {
		if !mustMatchStore(s) {
			return outcome{unchanged: true}, nil
		}

		e, err := t.storeEntry(ctx, s)
		if err != nil {
			return outcome{}, err
		}

		if differs(s, e) != "" {
			if err = t.confirm(ctx, []suspect{{s.Path, s, e}}, f); err == nil {
				t.addFindings(f)
			}
			return outcome{unchanged: true}, err
		}
	}

	if !t.job.Spec.Data || !mustMatchStore(s) || s.Length == 0 {
		return outcome{unchanged: true}, nil
	}
	return t.compareBytes(ctx, s)
}

// findings collects the differences from one comparison. They are counted only if it completes,
// because a failed comparison is repeated.
type findings struct {
	differ int64    // paths that differ
	files  int64    // how many of those paths are files in the namespace
	texts  []string // the first few messages
}

// addFindings adds f to the attempt's report.
func (t *attempt) addFindings(f *findings) {
	for _, text := range f.texts {
		t.warn(text)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.counts.Failed += f.differ
	t.wrong += f.files
}

// mustMatchStore reports whether s is complete and persisted, in which case the under store must
// have a matching entry.
func mustMatchStore(s *dfs.FileStatus) bool {
	return !s.MountPoint && s.MountID != 0 && s.Persist == dfs.Persisted && (s.IsDir() || s.Completed)
}

// suspect is a path at which the namespace and the store appeared to differ. A nil field means that
// side has no entry.
type suspect struct {
	path  dfs.Path
	known *dfs.FileStatus
	there *proto.UnderStoreEntry
}

// differs describes how a store entry differs from the namespace's, or returns "". If the store's
// size is unknown (negative), only existence and type are compared.
func differs(known *dfs.FileStatus, there *proto.UnderStoreEntry) string {
	switch {
	case known == nil && there == nil:
		return ""
	case known == nil:
		return "the namespace does not know it"
	case !mustMatchStore(known):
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
		return fmt.Sprintf("its link target is %q in the under store and %q in the namespace",
			there.Symlink, known.Symlink())
	case there.Size >= 0 && there.Size != known.Length:
		return fmt.Sprintf("the under store has %d bytes, the namespace %d", there.Size, known.Length)
	case there.Size >= 0 && there.Fingerprint != known.Fingerprint:
		return "the under store has different content"
	}
	return ""
}

// compareDirectory compares a directory's entries in the namespace and in the under store by
// merging the two sorted listings. It keeps only a bounded number of apparent differences in
// memory.
func (t *attempt) compareDirectory(ctx context.Context, dir *dfs.FileStatus, f *findings) error {
	if dir.MountID == 0 { // No under store is mounted here.
		return nil
	}
	if err := t.limiter.take(ctx, 0, 1); err != nil {
		return err
	}

	there, stop := iter.Pull2(jobclient.For(t.c).StoreEntries(ctx, dir))
	defer stop()

	var suspects []suspect
	var failed error
	met := 0
	next := func() *proto.UnderStoreEntry {
		met++
		if met%listPageEntries == 0 && failed == nil {
			failed = t.limiter.take(ctx, 0, 1)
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
	suspected := func(known *dfs.FileStatus, there *proto.UnderStoreEntry) error {
		if differs(known, there) == "" {
			return nil
		}

		s := suspect{known: known, there: there}
		if known != nil {
			s.path = known.Path
		} else {
			s.path = dir.Path.Join(there.Name)
			if dfs.CheckName(there.Name) != nil {
				return nil // The name is not valid in the namespace.
			}
		}

		suspects = append(suspects, s)
		if len(suspects) < suspectsAtOnce.On(t.h) {
			return nil
		}

		all := suspects
		suspects = nil
		return t.confirm(ctx, all, f)
	}

	for s, err := range t.c.List(ctx, string(dir.Path), noSync()) {
		if dfs.IsKind(err, dfs.NotFound) {
			return nil // removed concurrently
		}
		if err != nil {
			return err
		}

		for ; e != nil && e.Name < s.Name; e = next() {
			if err := suspected(nil, e); err != nil {
				return err
			}
		}

		if failed != nil {
			// The under store's listing failed, so the remaining entries would wrongly appear to be
			// missing.
			return failed
		}

		var same *proto.UnderStoreEntry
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

// storeEntry returns the under store's entry for s.
func (t *attempt) storeEntry(ctx context.Context, s *dfs.FileStatus) (*proto.UnderStoreEntry, error) {
	if err := t.limiter.take(ctx, 0, 1); err != nil {
		return nil, err
	}
	return jobclient.For(t.c).StoreEntry(ctx, s)
}

// confirm rechecks apparent differences after a pause, and reports or repairs those that remain.
// After an error, the caller compares the whole directory again.
func (t *attempt) confirm(ctx context.Context, suspects []suspect, f *findings) error {
	if len(suspects) == 0 {
		return nil
	}
	if err := t.h.Sleep(ctx, suspectPause); err != nil {
		return err
	}

	for _, s := range suspects {
		known, err := t.c.Stat(ctx, string(s.path), noSync())
		if dfs.IsKind(err, dfs.NotFound) || dfs.IsKind(err, dfs.NotDirectory) {
			known = nil
		} else if err != nil {
			return err
		}

		if (known == nil) != (s.known == nil) {
			continue // It was created or removed concurrently.
		}
		if known != nil && known.File() != s.known.File() {
			continue // It was overwritten concurrently, and may be again.
		}

		at := known
		if at == nil {
			// The path is not in the namespace, so derive its under-store path from its parent
			// directory.
			dir, err := t.c.Stat(ctx, string(s.path.Parent()), noSync())
			if dfs.IsKind(err, dfs.NotFound) || dfs.IsKind(err, dfs.NotDirectory) {
				continue // Its parent was removed.
			} else if err != nil {
				return err
			}
			at = &dfs.FileStatus{
				Path: s.path, MountID: dir.MountID, UfsPath: strings.TrimPrefix(dir.UfsPath+"/"+s.path.Name(), "/"),
			}
		}

		there, err := t.storeEntry(ctx, at)
		if err != nil {
			return err
		}

		if how := differs(known, there); how != "" {
			if err := t.handleDifference(ctx, s.path, known, there, how, f); err != nil {
				return err
			}
		}
	}
	return nil
}

// handleDifference reports a difference between the namespace and the under store. If the job has
// Repair set and no data would be lost, it repairs the difference instead, by syncing the
// namespace. It never changes the under store.
func (t *attempt) handleDifference(
	ctx context.Context, p dfs.Path, known *dfs.FileStatus, there *proto.UnderStoreEntry, how string, f *findings,
) error {
	repaired := false
	if t.job.Spec.Repair {
		keep, err := t.dataAtRisk(ctx, known, there)
		if err != nil {
			return err
		}

		if keep != "" {
			how += ", and " + keep
		} else {
			if err := t.limiter.take(ctx, 0, 1); err != nil {
				return err
			}
			_, err := t.c.Stat(ctx, string(p), fresh) // This syncs the path.
			if err != nil && !dfs.IsKind(err, dfs.NotFound) {
				return err
			}
			repaired = true
		}
	}

	if repaired { // Count the repair now, because a repeated comparison would no longer find the difference.
		t.warn(fmt.Sprintf("repaired: %s: %s", p, how))
		t.mu.Lock()
		t.counts.Repaired++
		t.mu.Unlock()
		return nil
	}

	f.differ++
	if known != nil && !known.IsDir() {
		f.files++
	}
	if len(f.texts) < maxAttemptProblems {
		f.texts = append(f.texts, fmt.Sprintf("%s: %s", p, how))
	}
	return nil
}

// dataAtRisk describes the data that syncing the path from the under store could lose, or returns
// "" if there is none. If the under store has lost a file, cached replicas may be the last copy. An
// unreachable worker may also hold such a replica, unless it was decommissioned.
func (t *attempt) dataAtRisk(ctx context.Context, known *dfs.FileStatus, there *proto.UnderStoreEntry) (string, error) {
	if known == nil || (there != nil && !there.Directory && !known.IsDir()) {
		return "", nil
	}

	if known.IsDir() {
		for s, err := range t.c.List(ctx, string(known.Path), noSync()) {
			if err != nil {
				return "", err
			}
			return fmt.Sprintf("the namespace has %s in it: repair or remove that first", s.Name), nil
		}
		return "", nil
	}

	holders, err := jobclient.For(t.c).Holders(ctx, known)
	if err != nil {
		return "", err
	}
	if len(holders) > 0 {
		return fmt.Sprintf("%v may have the last copy: copy it elsewhere with `forebay fs cp`, or remove it",
			holders), nil
	}

	workers, err := admin.For(t.c).Workers(ctx)
	for _, w := range workers {
		if !w.Live && !w.Decommissioning {
			return fmt.Sprintf("%s, which is lost, may have the last copy: start it again, or remove the file",
				w.Address), nil
		}
	}
	return "", err
}

// compareBytes makes the workers that cache a file compare it with the under store. A repair drops
// the replicas that differ. The rate limit is charged once per file, not per replica.
func (t *attempt) compareBytes(ctx context.Context, s *dfs.FileStatus) (outcome, error) {
	spent := func(int64) {}
	if turn := t.limiter.fetches(); turn != nil {
		var err error
		spent, err = turn(ctx, s.Length)
		if err != nil {
			return outcome{}, err
		}
	}

	compared, wrong, err := jobclient.For(t.c).CompareCached(ctx, s, t.job.Spec.Repair)
	if err == nil { // After an error, the amount read is unknown.
		spent(compared)
	}
	if dfs.IsKind(err, dfs.Stale) || dfs.IsKind(err, dfs.NotFound) {
		// The file has changed in the under store, which the comparison of its directory reports.
		err = nil
	}
	if err != nil || len(wrong) == 0 {
		return outcome{bytes: compared, unchanged: true}, err
	}

	how := "cached data differs from the under store: " + strings.Join(wrong, ", ")
	if !t.job.Spec.Repair {
		return outcome{bytes: compared}, dfs.Errorf(dfs.DataLost, "compare", string(s.Path), "%s", how)
	}

	t.warn("repaired: " + string(s.Path) + ": " + how)
	t.mu.Lock()
	t.counts.Repaired++
	t.mu.Unlock()
	return outcome{bytes: compared, unchanged: true}, nil
}
