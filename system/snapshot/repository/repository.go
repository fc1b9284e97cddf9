// Package repository reads and writes the under-store directories that hold dataset snapshots, as
// docs/reference/snapshot-repository.md specifies. It trusts nothing that it finds there, and
// checks no permissions. Job executors write repositories, and masters and workers inspect them.
package repository

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"io"
	"slices"
	"sync/atomic"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/snapshot"
	"github.com/forebay/forebay/system/snapshot/manifest"
	"github.com/forebay/forebay/system/ufs"
)

// concurrency is the number of requests that one operation has in flight.
const concurrency = 16

// Repository is one repository, which need not exist yet. It is safe for concurrent use.
type Repository struct {
	Host  host.Host
	Store ufs.Store
	Dir   string // ends in ufs.SnapshotRepository
	// Pace, if not nil, blocks until a rate limit allows the bytes and requests. Locks are exempt.
	Pace func(ctx context.Context, bytes, requests int64) error

	lastChunkWasNew atomic.Bool
}

func (r *Repository) path(name string) string { return ufs.Join(r.Dir, name) }

func (r *Repository) pace(ctx context.Context, bytes, requests int64) error {
	if r.Pace == nil {
		return ctx.Err()
	}
	return r.Pace(ctx, bytes, requests)
}

// IsMissing reports whether err means that nothing is at a path.
func IsMissing(err error) bool {
	return dfs.IsKind(err, dfs.NotFound) || dfs.IsKind(err, dfs.NotDirectory)
}

// IsDamage reports whether err means that an object is missing or malformed, not just unreachable.
func IsDamage(err error) bool { return IsMissing(err) || dfs.IsKind(err, dfs.Corrupted) }

// read returns an object's content. It has limit+1 bytes if the object is longer than limit.
func (r *Repository) read(ctx context.Context, name string, limit int64) ([]byte, error) {
	body, err := r.Store.Open(ctx, r.path(name), 0, limit+1)
	if err != nil {
		return nil, err
	}
	defer func() { _ = body.Close() }()
	return io.ReadAll(io.LimitReader(body, limit+1))
}

// privateMode keeps the other users of a file system from reading names and copies.
const privateMode = 0o600

func (r *Repository) write(ctx context.Context, name string, data []byte, c ufs.Condition) error {
	w, err := r.Store.Create(ctx, r.path(name), ufs.CreateOptions{})
	if err != nil {
		return err
	}
	defer w.Abort()

	if _, err := w.Write(data); err != nil {
		return err
	}
	_, err = w.Commit(ctx, ufs.CommitOptions{Mode: privateMode, If: c})
	return err
}

func (r *Repository) remove(ctx context.Context, name string) error {
	if err := r.Store.Remove(ctx, r.path(name)); !IsMissing(err) {
		return err
	}
	return nil
}

// ensure writes an object unless it has the content already, and reports whether it has written it.
func (r *Repository) ensure(ctx context.Context, name string, data []byte) (written bool, _ error) {
	const tries = 3
	for range tries {
		if err := r.pace(ctx, int64(len(data)), 2); err != nil {
			return false, err
		}

		stored, err := r.read(ctx, name, int64(len(data)))
		if err == nil && bytes.Equal(stored, data) {
			return false, nil
		}
		if err == nil { // An overwrite would keep the owner and mode of a planted file.
			err = r.remove(ctx, name)
		}
		if err != nil && !IsMissing(err) {
			return false, err
		}

		if err := r.write(ctx, name, data, ufs.Condition{Absent: true}); !dfs.IsKind(err, dfs.AlreadyExists) {
			return err == nil, err
		}
	}
	return false, dfs.Errorf(dfs.Unavailable, "write", r.path(name), "another program keeps changing it: retry")
}

// list calls visit with the keys below dir that follow after; see ufs.TreeListing. A missing
// directory is empty.
func (r *Repository) list(ctx context.Context, dir, after string, visit func(key string) error) error {
	var failed error
	listing := ufs.TreeListing{Host: r.Host, Store: r.Store, Dir: r.path(dir)}
	listing.Skip = func(_ string, err error) {
		if !IsMissing(err) {
			failed = cmp.Or(failed, err)
		}
	}

	listing.Visit = func(page []ufs.Entry) error {
		failed = cmp.Or(failed, r.pace(ctx, 0, 1))
		for _, e := range page {
			if failed == nil && e.Unmappable == "" {
				failed = visit(e.Name)
			}
		}
		return failed
	}

	if err := listing.Run(ctx, after); !IsMissing(err) {
		return cmp.Or(failed, err)
	}
	return failed
}

// PutChunk stores a chunk, unless the repository has it intact. The caller must hold a Lock.
func (r *Repository) PutChunk(ctx context.Context, c *manifest.Chunk) (written bool, err error) {
	defer func() { r.lastChunkWasNew.Store(written) }()
	name := snapshot.ChunkPath(c.Ref().Digest)

	// New chunks come in runs, and looking for a missing object takes three requests.
	if r.lastChunkWasNew.Load() {
		if err := r.pace(ctx, c.Ref().Size, 1); err != nil {
			return false, err
		}
		if err := r.write(ctx, name, c.Bytes(), ufs.Condition{Absent: true}); !dfs.IsKind(err, dfs.AlreadyExists) {
			return err == nil, err
		}
	}
	return r.ensure(ctx, name, c.Bytes())
}

// Chunk reads and verifies a chunk. ref must pass manifest.ValidRef.
func (r *Repository) Chunk(ctx context.Context, ref *proto.ManifestRef) (*manifest.Chunk, error) {
	if err := r.pace(ctx, ref.Size, 1); err != nil {
		return nil, err
	}

	data, err := r.read(ctx, snapshot.ChunkPath(ref.Digest), ref.Size)
	if err != nil {
		return nil, err
	}
	return manifest.Verify(ref, data)
}

// Tree returns a manifest for reading in the order of keys. It keeps the last chunk of each level,
// and is not safe for concurrent use. The chunks in pending need not be in the repository.
func (r *Repository) Tree(root *proto.ManifestRef, pending ...*manifest.Chunk) manifest.Tree {
	last := map[uint32]*manifest.Chunk{}
	load := func(ctx context.Context, ref *proto.ManifestRef, _ []byte) (*manifest.Chunk, error) {
		matches := func(c *manifest.Chunk) bool { return c != nil && bytes.Equal(c.Ref().Digest, ref.Digest) }
		if i := slices.IndexFunc(pending, matches); i >= 0 {
			return pending[i], nil
		}

		var err error
		if !matches(last[ref.Level]) {
			last[ref.Level], err = r.Chunk(ctx, ref)
		}
		return last[ref.Level], err
	}
	return manifest.Tree{Root: root, Load: load}
}

// NewCopyNames returns n unused names for copies. They are adjacent, so one listing finds them all.
//
// A name says nothing about the content. So no copy is ever overwritten, and no object can be
// planted where a later snapshot would take it for a copy.
func (r *Repository) NewCopyNames(n int) [][]byte {
	var prefix []byte
	for len(prefix) < sha256.Size-8 {
		prefix = binary.BigEndian.AppendUint64(prefix, r.Host.Rand().Uint64())
	}

	names := make([][]byte, n)
	for i := range names {
		names[i] = binary.BigEndian.AppendUint64(slices.Clip(prefix), uint64(i))
	}
	return names
}

// PutCopy copies an object with its encryption, and returns the copy's fingerprint. from is nil for
// the repository's own store, which may then copy by itself. PutCopy returns Stale if the object is
// not as described. The caller must hold a Lock.
func (r *Repository) PutCopy(ctx context.Context, name []byte, from ufs.Store, o ufs.ObjectVersion) (string, error) {
	local := from == nil
	if local {
		from = r.Store
	}

	const requests = 3 // stat, read and write
	if err := r.pace(ctx, 0, requests); err != nil {
		return "", err
	}

	whole := ufs.Extent{Path: o.Path, Fingerprint: o.Fingerprint, Length: o.Size, Last: true}
	options, err := checkOriginal(ctx, from, whole)
	if err != nil {
		return "", err
	}

	w, err := r.Store.Create(ctx, r.path(snapshot.CopyPath(name)), options)
	if err != nil {
		return "", err
	}
	defer w.Abort()

	paced := pacedWriter{w, func(n int64) error { return r.pace(ctx, n, 0) }}
	if local {
		err = ufs.Append(ctx, paced, from, whole)
	} else {
		err = ufs.Transfer(ctx, paced, from, whole)
	}

	if err == nil && ufs.IsPOSIX(from) { // A file can change while it is open.
		_, err = checkOriginal(ctx, from, whole)
	}
	if err != nil {
		return "", err
	}

	made, err := w.Commit(ctx, ufs.CommitOptions{Mode: privateMode, If: ufs.Condition{Absent: true}})
	return made.Fingerprint, err
}

// checkOriginal returns the options for an object's copy, or Stale if the object has changed.
func checkOriginal(ctx context.Context, from ufs.Store, whole ufs.Extent) (o ufs.CreateOptions, _ error) {
	e, err := ufs.StatAs(ctx, from, whole.Path, false)
	if err != nil && !IsMissing(err) {
		return o, err
	}
	if err != nil || e.Fingerprint != whole.Fingerprint || e.Size != whole.Length {
		return o, ufs.ErrChanged(whole)
	}

	if e.Properties != nil {
		o.Properties.Storage = e.Properties.Storage
		o.Properties.Storage.Class = "" // The copy of a restored archive must stay readable.
	}
	return o, nil
}

// pacedWriter charges what it writes to a rate limit.
type pacedWriter struct {
	ufs.Writer
	pace func(bytes int64) error
}

func (w pacedWriter) Write(p []byte) (int, error) {
	if err := w.pace(int64(len(p))); err != nil {
		return 0, err
	}
	return w.Writer.Write(p)
}

func (w pacedWriter) Splice(e ufs.Extent) (bool, error) {
	spliced, err := w.Writer.Splice(e)
	if spliced {
		err = w.pace(e.Length)
	}
	return spliced, err
}

// ForEach calls do for 0 to n-1, several at a time, and waits for the calls. It starts none after
// the first error, which it returns.
func ForEach(ctx context.Context, h host.Host, n int, do func(i int) error) (err error) {
	var failed atomic.Bool
	g := host.NewGroup(h, concurrency)
	for i := 0; i < n && err == nil && !failed.Load(); i++ {
		err = g.Go(ctx, "snapshot-request", func() error {
			err := do(i)
			if err != nil {
				failed.Store(true)
			}
			return err
		})
	}
	return cmp.Or(g.Wait(context.WithoutCancel(ctx)), err)
}
