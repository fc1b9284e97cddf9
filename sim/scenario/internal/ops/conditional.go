package ops

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/forebay/forebay/sim/scenario/internal/state"
	"github.com/forebay/forebay/sim/scenario/internal/user"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// appendRecord appends a unique record to a shared log file in the way that a FUSE mount does: it
// reads the file, and overwrites it on the condition that the version has not changed. Half of the
// calls preempt any write in progress, so that some uploads finish after a newer one has started.
//
// Every version that is read must contain each previously acknowledged record exactly once. Half of
// the reads force a metadata sync first, to detect a preempted upload that has overwritten the
// newer object in the under store.
func appendRecord(ctx context.Context, u *user.User) error {
	i := u.Rand.IntN(state.SharedLogs)
	p := dfs.Path(fmt.Sprintf("/logs/%d", i))
	acknowledged := u.Run.Appends[i]
	var sync []client.StatOption
	if u.Rand.IntN(2) == 0 {
		sync = append(sync, client.WithSyncInterval(0))
	}

	s, err := u.Client.Stat(ctx, string(p), sync...)
	if dfs.IsKind(err, dfs.NotFound) {
		if len(acknowledged) > 0 {
			u.Run.Violations.Report("acknowledged", "client %d: %s is missing after %d appends",
				u.ID, p, len(acknowledged))
		}
		s, err = u.Client.CreateEmpty(ctx, string(p), client.WithParents(), client.WithMode(0o666))
	}

	if err != nil {
		return ignoreWriteConflict(err)
	}

	text, err := readVersion(ctx, u, s)
	if err != nil {
		return ignoreWriteConflict(err)
	}

	records := strings.Fields(string(text))
	slices.Sort(records)

	for _, record := range acknowledged {
		if _, found := slices.BinarySearch(records, record); !found {
			u.Run.Violations.Report("acknowledged", "client %d: version %d of %s lacks the record %s",
				u.ID, s.Version, p, record)
			break
		}
	}

	if n := len(records); len(slices.Compact(records)) != n {
		u.Run.Violations.Report("acknowledged", "client %d: version %d of %s has a record twice", u.ID, s.Version, p)
	}

	u.Seq++
	record := fmt.Sprintf("%d-%d", u.ID, u.Seq)
	how := []client.CreateOption{client.WithIfVersion(s.File()), client.WithWriteType(dfs.WriteCacheThrough)}
	if u.Rand.IntN(2) == 0 {
		how = append(how, client.WithoutTakeover())
	}

	w, err := u.Client.Create(ctx, string(p), how...)
	if err != nil {
		return ignoreWriteConflict(err)
	}

	_, err = w.Write(append(text, record+"\n"...))
	if err == nil && u.Rand.IntN(3) == 0 {
		err = u.Node.Sleep(ctx, time.Duration(u.Rand.IntN(1000))*time.Millisecond)
	}

	if err = w.CloseWithError(err); err == nil {
		u.Run.Appends[i] = append(u.Run.Appends[i], record)
	}
	return ignoreWriteConflict(err)
}

func readVersion(ctx context.Context, u *user.User, s *dfs.FileStatus) ([]byte, error) {
	if s.Length == 0 {
		return nil, nil
	}
	f, err := u.Client.OpenStatus(ctx, s, client.WithThisVersion())
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()
	return user.ReadAt(f, 0, s.Length)
}

// ignoreWriteConflict returns nil if err means that another writer came first.
func ignoreWriteConflict(err error) error {
	if dfs.IsKind(err, dfs.Stale) || dfs.IsKind(err, dfs.Incomplete) || dfs.IsKind(err, dfs.AlreadyExists) {
		return nil
	}
	return err
}

// directoryTimes adds, renames and removes an entry in one of the user's directories. Each step
// must advance the directory's mtime and ctime at the master, and the metadata cache must catch up
// within a second.
func directoryTimes(ctx context.Context, u *user.User) error {
	dir := dfs.Path(fmt.Sprintf("/times/%d", u.ID))
	if err := u.Client.Mkdir(ctx, string(dir), client.WithParents()); err != nil {
		return err
	}

	u.Seq++
	a, b := dir.Join(fmt.Sprint("a", u.Seq)), dir.Join(fmt.Sprint("b", u.Seq))
	before, err := u.Client.Stat(ctx, string(dir))
	if err != nil {
		return err
	}

	for i, step := range []func() error{
		func() error { return u.Client.Mkdir(ctx, string(a)) },
		func() error { return u.Client.Rename(ctx, string(a), string(b)) },
		func() error { return u.Client.Remove(ctx, string(b), client.RemoveOptions{}) },
	} {
		if err := step(); err != nil {
			return err
		}

		// Passing an option makes Stat bypass the client's metadata cache.
		after, err := u.Client.Stat(ctx, string(dir), client.WithSyncInterval(-1))
		if err != nil {
			return err
		}

		// In the first step, the mtime only has to change. Its previous value may come from a clock
		// that is ahead, such as the under store's or an earlier leader's.
		advanced := after.ModTime.After(before.ModTime) || (i == 0 && !after.ModTime.Equal(before.ModTime))
		if !advanced || !after.ChangeTime.After(before.ChangeTime) {
			u.Run.Violations.Report("acknowledged",
				"client %d: step %d changed the mtime and ctime of %s from %v and %v to %v and %v",
				u.ID, i, dir, before.ModTime, before.ChangeTime, after.ModTime, after.ChangeTime)
		}
		before = after
	}

	if err := u.Node.Sleep(ctx, time.Second); err != nil {
		return err
	}

	cached, err := u.Client.Stat(ctx, string(dir))
	if err == nil && cached.ModTime.Before(before.ModTime) {
		u.Run.Violations.Report("acknowledged", "client %d: %s still shows %v a second after %v",
			u.ID, dir, cached.ModTime, before.ModTime)
	}
	return err
}
