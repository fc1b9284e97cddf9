package user

import (
	"context"

	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/sim/scenario/internal/state"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// NewFile returns the expected state of a new write to name, with a random write type.
func (u *User) NewFile(name dfs.Path, size int64) *oracle.File {
	u.Seq++
	f := &oracle.File{
		Content: oracle.Content{Name: name, Write: uint64(u.Seq), Size: size}, WriteType: u.WriteType(), Replicas: 1,
	}
	if f.WriteType == dfs.WriteAsyncThrough {
		f.Replicas = max(u.Run.Spec.Replicas, 1)
	}
	return f
}

// WriteType draws a write type using the scenario's weights. Successive versions of a file may have
// different types.
func (u *User) WriteType() dfs.WriteType {
	if len(u.Run.WriteTypes) == 0 {
		return dfs.WriteCacheThrough
	}
	return u.Run.WriteTypes[u.Rand.IntN(len(u.Run.WriteTypes))]
}

// Put writes f to p. Unless the options in more include WithOverwrite, the create is exclusive, so
// that it fails if the cluster executes it twice. A third of the writes are atomic.
func (u *User) Put(ctx context.Context, p dfs.Path, f *oracle.File, more ...client.CreateOption) error {
	opts := append([]client.CreateOption{client.WithWriteType(f.WriteType),
		client.WithBlockSize(int64(u.Run.Spec.BlockSize))},
		more...)
	if f.WriteType == dfs.WriteAsyncThrough {
		opts = append(opts, client.WithDurableReplicas(int32(f.Replicas)))
	}

	if f.Write%3 == 1 {
		opts = append(opts, client.WithAtomic())
	}

	w, err := u.create(ctx, p, f.Bytes(), opts...)
	if err == nil {
		u.recordAcknowledged(p, f, w.Status())
		u.Run.Disks.Aim(f.Content, u.Rand)
	}
	return err
}

// CreateExclusive is like Client.WriteFile, but fails if p exists. Users never reuse names, so for
// their own files that failure indicates a duplicate execution.
func (u *User) CreateExclusive(ctx context.Context, p dfs.Path, data []byte, opts ...client.CreateOption) error {
	_, err := u.create(ctx, p, data, opts...)
	return err
}

// create writes a whole file and creates its parent directories. It returns the closed writer,
// which has the file's status.
func (u *User) create(
	ctx context.Context, p dfs.Path, data []byte, opts ...client.CreateOption,
) (*client.Writer, error) {
	w, err := u.Client.Create(ctx, string(p), append(opts, client.WithParents())...)
	if err == nil {
		_, err = w.Write(data)
		err = w.CloseWithError(err)
	}
	return w, err
}

// RecordWrite records in the model the outcome of writing f to p. before is the file that p held
// previously, or nil. After a successful write-through, RecordWrite checks that the file is already
// in the under store.
func (u *User) RecordWrite(p dfs.Path, before, f *oracle.File, err error) {
	if err != nil {
		u.Tree.RecordIndeterminate("write", oracle.State{p: before}, oracle.State{p: f})
		return
	}
	u.Tree.RecordWrite(p, f)
	if f.WriteType == dfs.WriteThrough || f.WriteType == dfs.WriteCacheThrough {
		u.Run.CheckStored(u.ID, p, f)
	}
}

// CheckExactlyOnce reports a violation if err can only result from a duplicate execution. It
// accepts Stale if a fault may have expired the client's session.
func (u *User) CheckExactlyOnce(what string, p dfs.Path, err error) {
	if timeout := u.Run.Spec.SessionTimeout; timeout > 0 && dfs.IsKind(err, dfs.Stale) &&
		state.ActiveAt(u.Run.Faults.Until, u.Began-timeout) {
		return
	}
	oracle.ExactlyOnce{Log: u.Run.Violations}.Check(u.ID, what, p, err)
}

// CheckAbsent checks that a removed path does not exist. This detects a deposed leader that serves
// stale state.
func (u *User) CheckAbsent(ctx context.Context, p dfs.Path) error {
	if s, err := u.LookUp(ctx, p); err == nil && !u.Tree.IsIndeterminate(p) {
		u.Tree.ReportResurrected(p, s)
	}
	return nil
}
