package scenario

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// sharedLogs is the number of files that all users append to. It is small, so that appends often
// conflict.
const sharedLogs = 2

// appendLog holds, for each shared log, the records whose appends were acknowledged.
type appendLog [sharedLogs][]string

// appendRecord appends a unique record to a shared log file in the way that a FUSE mount does: it
// reads the file, and overwrites it on the condition that the version has not changed. Half of the
// calls preempt any write in progress, so that some uploads finish after a newer one has started.
//
// Every version that is read must contain each previously acknowledged record exactly once. Half of
// the reads force a metadata sync first, to detect a preempted upload that has overwritten the
// newer object in the under store.
func (u *user) appendRecord(ctx context.Context) error {
	i := u.rng.IntN(sharedLogs)
	p, acknowledged := dfs.Path(fmt.Sprintf("/logs/%d", i)), u.r.appends[i]
	var sync []client.StatOption
	if u.rng.IntN(2) == 0 {
		sync = append(sync, client.WithSyncInterval(0))
	}
	s, err := u.c.Stat(ctx, string(p), sync...)
	if dfs.IsKind(err, dfs.NotFound) {
		if len(acknowledged) > 0 {
			u.r.violations.Report("acknowledged", "client %d: %s is missing after %d appends",
				u.id, p, len(acknowledged))
		}
		s, err = u.c.CreateEmpty(ctx, string(p), client.WithParents(), client.WithMode(0o666))
	}
	if err != nil {
		return ignoreWriteConflict(err)
	}
	text, err := u.readVersion(ctx, s)
	if err != nil {
		return ignoreWriteConflict(err)
	}
	records := strings.Fields(string(text))
	slices.Sort(records)
	for _, record := range acknowledged {
		if _, found := slices.BinarySearch(records, record); !found {
			u.r.violations.Report("acknowledged", "client %d: version %d of %s lacks the record %s",
				u.id, s.Version, p, record)
			break
		}
	}
	if n := len(records); len(slices.Compact(records)) != n {
		u.r.violations.Report("acknowledged", "client %d: version %d of %s has a record twice", u.id, s.Version, p)
	}

	u.seq++
	record := fmt.Sprintf("%d-%d", u.id, u.seq)
	how := []client.CreateOption{client.WithIfVersion(s.File()), client.WithWriteType(dfs.WriteCacheThrough)}
	if u.rng.IntN(2) == 0 {
		how = append(how, client.WithoutTakeover())
	}
	w, err := u.c.Create(ctx, string(p), how...)
	if err != nil {
		return ignoreWriteConflict(err)
	}
	_, err = w.Write(append(text, record+"\n"...))
	if err == nil && u.rng.IntN(3) == 0 {
		err = u.node.Sleep(ctx, time.Duration(u.rng.IntN(1000))*time.Millisecond)
	}
	if err = w.CloseWithError(err); err == nil {
		u.r.appends[i] = append(u.r.appends[i], record)
	}
	return ignoreWriteConflict(err)
}

func (u *user) readVersion(ctx context.Context, s *dfs.FileStatus) ([]byte, error) {
	if s.Length == 0 {
		return nil, nil
	}
	f, err := u.c.OpenStatus(ctx, s, client.WithThisVersion())
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()
	return readAt(f, 0, s.Length)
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
func (u *user) directoryTimes(ctx context.Context) error {
	dir := dfs.Path(fmt.Sprintf("/times/%d", u.id))
	if err := u.c.Mkdir(ctx, string(dir), client.WithParents()); err != nil {
		return err
	}
	u.seq++
	a, b := dir.Join(fmt.Sprint("a", u.seq)), dir.Join(fmt.Sprint("b", u.seq))
	before, err := u.c.Stat(ctx, string(dir))
	if err != nil {
		return err
	}
	for i, step := range []func() error{
		func() error { return u.c.Mkdir(ctx, string(a)) },
		func() error { return u.c.Rename(ctx, string(a), string(b)) },
		func() error { return u.c.Remove(ctx, string(b), client.RemoveOptions{}) },
	} {
		if err := step(); err != nil {
			return err
		}
		// Passing an option makes Stat bypass the client's metadata cache.
		after, err := u.c.Stat(ctx, string(dir), client.WithSyncInterval(-1))
		if err != nil {
			return err
		}
		// In the first step, the mtime only has to change. Its previous value may come from a clock
		// that is ahead, such as the under store's or an earlier leader's.
		advanced := after.ModTime.After(before.ModTime) || i == 0 && !after.ModTime.Equal(before.ModTime)
		if !advanced || !after.ChangeTime.After(before.ChangeTime) {
			u.r.violations.Report("acknowledged",
				"client %d: step %d changed the mtime and ctime of %s from %v and %v to %v and %v",
				u.id, i, dir, before.ModTime, before.ChangeTime, after.ModTime, after.ChangeTime)
		}
		before = after
	}
	if err := u.node.Sleep(ctx, time.Second); err != nil {
		return err
	}
	cached, err := u.c.Stat(ctx, string(dir))
	if err == nil && cached.ModTime.Before(before.ModTime) {
		u.r.violations.Report("acknowledged", "client %d: %s still shows %v a second after %v",
			u.id, dir, cached.ModTime, before.ModTime)
	}
	return err
}
