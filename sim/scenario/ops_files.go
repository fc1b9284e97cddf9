package scenario

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// This file has the operations that modify the user's own files.

// newFile returns the expected state of a new write to name, with a random write type.
func (u *user) newFile(name dfs.Path, size int64) *oracle.File {
	u.seq++
	f := &oracle.File{
		Content: oracle.Content{Name: name, Write: uint64(u.seq), Size: size}, WriteType: u.writeType(), Replicas: 1,
	}
	if f.WriteType == dfs.WriteAsyncThrough {
		f.Replicas = max(u.r.s.Replicas, 1)
	}
	return f
}

// writeType draws a write type using the scenario's weights. Successive versions of a file may have
// different types.
func (u *user) writeType() dfs.WriteType {
	if len(u.r.writeTypes) == 0 {
		return dfs.WriteCacheThrough
	}
	return u.r.writeTypes[u.rng.IntN(len(u.r.writeTypes))]
}

// put writes f to p. Unless the options in more include WithOverwrite, the create is exclusive, so
// that it fails if the cluster executes it twice.
func (u *user) put(ctx context.Context, p dfs.Path, f *oracle.File, more ...client.CreateOption) error {
	opts := append([]client.CreateOption{client.WithWriteType(f.WriteType),
		client.WithBlockSize(int64(u.r.s.BlockSize))},
		more...)
	if f.WriteType == dfs.WriteAsyncThrough {
		opts = append(opts, client.WithDurableReplicas(int32(f.Replicas)))
	}
	w, err := u.create(ctx, p, f.Bytes(), opts...)
	if err == nil {
		u.recordAcknowledged(p, f, w.Status())
	}
	return err
}

// createExclusive is like Client.WriteFile, but fails if p exists. Users never reuse names, so for
// their own files that failure indicates a duplicate execution.
func (u *user) createExclusive(ctx context.Context, p dfs.Path, data []byte, opts ...client.CreateOption) error {
	_, err := u.create(ctx, p, data, opts...)
	return err
}

// create writes a whole file and creates its parent directories. It returns the closed writer,
// which has the file's status.
func (u *user) create(
	ctx context.Context, p dfs.Path, data []byte, opts ...client.CreateOption,
) (*client.Writer, error) {
	w, err := u.c.Create(ctx, string(p), append(opts, client.WithParents())...)
	if err == nil {
		_, err = w.Write(data)
		err = w.CloseWithError(err)
	}
	return w, err
}

// recordWrite records in the model the outcome of writing f to p. before is the file that p held
// previously, or nil. After a successful write-through, recordWrite checks that the file is already
// in the under store.
func (u *user) recordWrite(p dfs.Path, before, f *oracle.File, err error) {
	if err != nil {
		u.tree.RecordIndeterminate("write", oracle.State{p: before}, oracle.State{p: f})
		return
	}
	u.tree.RecordWrite(p, f)
	if f.WriteType == dfs.WriteThrough || f.WriteType == dfs.WriteCacheThrough {
		u.r.checkStored(u.id, p, f)
	}
}

// checkExactlyOnce reports a violation if err can only result from a duplicate execution. It
// accepts Stale if a fault may have expired the client's session.
func (u *user) checkExactlyOnce(what string, p dfs.Path, err error) {
	if timeout := u.r.s.SessionTimeout; timeout > 0 && dfs.IsKind(err, dfs.Stale) &&
		activeAt(u.r.faultsUntil, u.began-timeout) {
		return
	}
	oracle.ExactlyOnce{Log: u.r.violations}.Check(u.id, what, p, err)
}

// write creates a new file.
func (u *user) write(ctx context.Context) error {
	p := u.newPath("")
	f := u.newFile(p, int64(u.r.s.FileSize))
	var more []client.CreateOption
	if u.rng.IntN(8) == 0 {
		// With TTLFree, the file still exists after its TTL expires. If the file is persisted by
		// then, its cached data is evicted.
		more = append(more, client.WithTTL(5*time.Second, dfs.TTLFree))
	}
	err := u.put(ctx, p, f, more...)
	u.checkExactlyOnce("write", p, err)
	u.recordWrite(p, nil, f, err)
	return err
}

// writeLarge creates a file that may span several pages and blocks.
func (u *user) writeLarge(ctx context.Context) error {
	p := u.newPath("big")
	f := u.newFile(p, u.rng.Int64N(int64(u.r.s.largeSize())))
	err := u.put(ctx, p, f)
	u.checkExactlyOnce("write", p, err)
	u.recordWrite(p, nil, f, err)
	return err
}

// overwrite replaces one of the user's files with content of a random length. It counts the write
// in the model, so that a later check of the version number can detect a write that was applied
// twice.
func (u *user) overwrite(ctx context.Context) error {
	p, ok := u.pickOwn()
	if !ok {
		return nil
	}
	before := u.tree.File(p)
	f := u.newFile(p, u.rng.Int64N(2*int64(u.r.s.FileSize)+1))
	f.Mode, f.Attribute, f.Writes = before.Mode, before.Attribute, before.Writes
	f.Writes.Started++
	err := u.put(ctx, p, f, client.WithOverwrite())
	if err == nil {
		f.Writes.Acknowledged++
	}
	u.recordWrite(p, before, f, err)
	return err
}

// rename moves one of the user's files to a new name, using WithNoReplace half of the time. Both
// variants must succeed, and a duplicate execution would fail with NotFound.
func (u *user) rename(ctx context.Context) error {
	p, ok := u.pickOwn()
	if !ok {
		return nil
	}
	to := u.newPath("r")
	var opts []client.RenameOption
	if u.rng.IntN(2) == 0 {
		opts = append(opts, client.WithNoReplace())
	}
	err := u.c.Rename(ctx, string(p), string(to), opts...)
	u.checkExactlyOnce("rename", p, err)
	if err != nil {
		u.tree.RecordIndeterminate("rename", oracle.State{p: u.tree.File(p), to: nil},
			oracle.State{p: nil, to: u.tree.File(p)})
		return err
	}
	u.tree.RecordRename(p, to)
	return u.checkAbsent(ctx, p)
}

// replace renames one of the user's files over another. After it succeeds, the target's old content
// must never be read again.
func (u *user) replace(ctx context.Context) error {
	p, ok := u.pickOwn()
	to, _ := u.pickOwn()
	if !ok || p == to {
		return nil
	}
	err := u.c.Rename(ctx, string(p), string(to))
	u.checkExactlyOnce("rename", p, err)
	if err != nil {
		f, old := u.tree.File(p), u.tree.File(to)
		u.tree.RecordIndeterminate("rename", oracle.State{p: f, to: old}, oracle.State{p: nil, to: f})
		return err
	}
	u.tree.RecordRename(p, to)
	return u.checkAbsent(ctx, p)
}

// remove removes one of the user's files and checks that it no longer exists.
func (u *user) remove(ctx context.Context) error {
	p, ok := u.pickOwn()
	if !ok {
		return nil
	}
	err := u.c.Remove(ctx, string(p), client.RemoveOptions{})
	u.checkExactlyOnce("remove", p, err)
	if err != nil {
		u.tree.RecordIndeterminate("remove", oracle.State{p: u.tree.File(p)}, oracle.State{p: nil})
		return err
	}
	u.tree.RecordRemove(p)
	return u.checkAbsent(ctx, p)
}

// checkAbsent checks that a removed path does not exist. This detects a deposed leader that serves
// stale state.
func (u *user) checkAbsent(ctx context.Context, p dfs.Path) error {
	if s, err := u.c.Stat(ctx, string(p)); err == nil && !u.tree.IsIndeterminate(p) {
		u.tree.ReportResurrected(p, s)
	}
	return nil
}

// mkdir creates a directory in the user's home. It does not use WithParents, so that a duplicate
// execution fails.
func (u *user) mkdir(ctx context.Context) error {
	// Limit the directories, because the final check lists each one.
	const most = 8
	if u.tree.Len() == 0 || len(u.tree.Dirs()) >= most {
		// The home directory does not exist until the user has written a file.
		return nil
	}
	p := u.newPath("d")
	err := u.c.Mkdir(ctx, string(p))
	u.checkExactlyOnce("mkdir", p, err)
	if err != nil {
		u.tree.RecordIndeterminateSubtree("mkdir", p)
		return err
	}
	u.tree.RecordMkdir(p)
	return nil
}

// moveDir renames one of the user's directories.
func (u *user) moveDir(ctx context.Context) error {
	from, ok := choose(u, u.tree.Dirs())
	if !ok {
		return nil
	}
	u.seq++
	to := u.home().Join(fmt.Sprintf("m%d", u.seq))
	err := u.c.Rename(ctx, string(from), string(to))
	u.checkExactlyOnce("rename", from, err)
	if err != nil {
		u.tree.RecordIndeterminateRename(from, to)
		return err
	}
	u.tree.RecordRename(from, to)
	return u.checkAbsent(ctx, from)
}

// removeTree recursively removes one of the user's directories.
func (u *user) removeTree(ctx context.Context) error {
	dir, ok := choose(u, u.tree.Dirs())
	if !ok {
		return nil
	}
	err := u.c.Remove(ctx, string(dir), client.RemoveOptions{Recursive: true})
	u.checkExactlyOnce("remove", dir, err)
	if err != nil {
		u.tree.RecordIndeterminateRemoveAll(dir)
		return err
	}
	for _, p := range slices.Sorted(maps.Keys(u.tree.RecordRemoveAll(dir))) {
		_ = u.checkAbsent(ctx, p)
	}
	return u.checkAbsent(ctx, dir)
}

// expiringFile is a file with a TTL. expiry is computed from the time just before the create
// request was sent, so the master must not delete the file any earlier.
type expiringFile struct {
	path   dfs.Path
	expiry time.Duration // earliest time at which the file may be deleted
}

// expire either creates a file with a TTL or checks an earlier one. The file may outlive its TTL,
// because the master expires files periodically, but must not disappear early unless a clock fault
// explains it.
func (u *user) expire(ctx context.Context) error {
	const ttl = 5 * time.Second
	if m, ok := choose(u, u.ttls); ok && u.rng.IntN(2) == 0 {
		_, err := u.c.Stat(ctx, string(m.path))
		if dfs.IsKind(err, dfs.NotFound) && u.r.w.Sched.Elapsed() < m.expiry-u.r.maxClockOffset &&
			!activeAt(u.r.jumpUntil, m.expiry-ttl) {
			u.r.violations.Report("acknowledged", "client %d: %s was deleted before its TTL expired at %v",
				u.id, m.path, m.expiry)
		}
		return err
	}
	u.seq++
	p := dfs.Path(fmt.Sprintf("/mortal/%d-%d", u.id, u.seq))
	began := u.r.w.Sched.Elapsed()
	err := u.createExclusive(ctx, p, oracle.Content{Name: p, Size: 100}.Bytes(), client.WithWriteType(u.writeType()),
		client.WithTTL(ttl, dfs.TTLDelete))
	u.checkExactlyOnce("write", p, err)
	if err == nil {
		u.ttls = append(u.ttls, expiringFile{p, began + ttl})
	}
	return err
}
