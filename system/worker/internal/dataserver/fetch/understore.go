package fetch

import (
	"bytes"
	"context"
	"errors"
	"io"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/snapshot"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/transfer"
	"github.com/forebay/forebay/system/worker/blockstore"
)

var (
	probeStale        = host.NewProbe("a fetch finds another content than its reader knows")
	buggifyFetchFails = host.NewBuggify("a fetch fails")
)

// fetch reads a run of contiguous pages from the under store with one ranged read. An error
// fails only the remaining pages; earlier pages are valid because the fingerprint was checked when
// the read was opened.
func (f *Fetcher) fetch(
	ctx context.Context, m *proto.FileRef, ref *blockstore.Ref, run []*pageFetch, stream *transfer.Stream,
) {
	start, end := run[0].key.start, run[len(run)-1].end
	body, err := f.open(ctx, m, start, end-start)
	if err != nil {
		f.failRun(run, err)
		return
	}
	defer func() { _ = body.Close() }()

	counted := stream.Count(body)
	for i, pf := range run {
		buffer := rpc.NewPageBuffer(int(pf.end - pf.key.start))
		if err := f.readFull(counted, buffer.Bytes(), m, pf.key.start); err != nil {
			buffer.Free()
			f.failRun(run[i:], err)
			return
		}
		f.Counters.BytesFetched.Add(pf.end - pf.key.start)
		f.publish(ctx, m, ref, pf, buffer)
	}
}

// readFull fills p. It returns Stale if the object is shorter than the reference says.
func (f *Fetcher) readFull(r io.Reader, p []byte, m *proto.FileRef, offset int64) error {
	n, err := io.ReadFull(r, p)
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		f.Counters.StaleReads.Add(1)
		return staleError(m, "it ends at %d, expected %d bytes", offset+int64(n), m.Length)
	}
	return dfs.Wrap(err, "fetch", m.UfsPath)
}

// staleError returns a Stale error that explains how to obtain a current reference.
func staleError(m *proto.FileRef, format string, args ...any) error {
	e := dfs.Errorf(dfs.Stale, "fetch", m.UfsPath, format, args...)
	if m.Snapshot != nil {
		e.Detail = "the under store no longer has the content that the dataset snapshot recorded (" + e.Detail +
			"): `forebay snapshot verify` lists all such files"
		return e
	}

	e.Detail = "the file changed in the under store (" + e.Detail +
		"): run `forebay fs load` on it, or sync its mount, and open it again"
	return e
}

// open starts a ranged read and checks the object's fingerprint against the reference. The caller
// must close the result.
func (f *Fetcher) open(ctx context.Context, m *proto.FileRef, offset, length int64) (io.ReadCloser, error) {
	if data := f.readLive(ctx, m, offset, length); data != nil {
		return io.NopCloser(bytes.NewReader(data)), nil
	}

	store, err := f.c.Mount(ctx, dfs.MountID(m.MountId))
	if err != nil {
		return nil, dfs.Wrap(err, "fetch", m.UfsPath)
	}

	if buggifyFetchFails.Taken(f.h) {
		return nil, dfs.Errorf(dfs.Unavailable, "fetch", m.UfsPath, "injected fault: the under store did not respond")
	}

	f.Counters.Fetches.Add(1)
	atEnd := m.Fingerprint != "" && offset+length == m.Length
	asked := length
	if atEnd {
		asked++
	}

	body, err := f.openRecorded(ctx, store, m, offset, asked)
	if err != nil {
		return nil, dfs.Wrap(err, "fetch", m.UfsPath)
	}

	if atEnd {
		return &endChecker{ReadCloser: body, file: m, left: length}, nil
	}
	return body, nil
}

// readLive returns a range from the cached data of the live file, or nil. That helps only copies,
// and snapshots that another cluster has created. All other files have the live file's cache key.
func (f *Fetcher) readLive(ctx context.Context, m *proto.FileRef, offset, length int64) []byte {
	ownKey := m.Snapshot != nil && dfs.InodeID(m.Inode) >= snapshot.FirstDerivedID
	if !ownKey || f.c.ReadLive == nil || length > f.c.MaxRunBytes {
		return nil
	}
	return f.c.ReadLive(ctx, m, offset, length)
}

// openRecorded opens the object version that m names, if any, or else the current object.
func (f *Fetcher) openRecorded(
	ctx context.Context, store ufs.Store, m *proto.FileRef, offset, length int64,
) (io.ReadCloser, error) {
	version := m.Snapshot.GetObjectVersion()
	if version == "" {
		return f.openCurrent(ctx, store, m, offset, length)
	}

	body, err := ufs.OpenVersion(ctx, store, m.UfsPath, version, offset, length)
	if err == nil {
		return f.checked(ctx, store, body, m)
	}

	switch dfs.KindOf(err) {
	case dfs.NotFound, dfs.UnsupportedFeature, dfs.InvalidArgument:
		// The current object may have the same content, as it does in a copy of the bucket.
		return f.openCurrent(ctx, store, m, offset, length)
	case dfs.PermissionDenied:
		if body, err := f.openCurrent(ctx, store, m, offset, length); err == nil {
			return body, nil
		}
	}
	return nil, err
}

func (f *Fetcher) openCurrent(
	ctx context.Context, store ufs.Store, m *proto.FileRef, offset, length int64,
) (io.ReadCloser, error) {
	body, err := store.Open(ctx, m.UfsPath, offset, length)
	if err == nil {
		return f.checked(ctx, store, body, m)
	}

	switch dfs.KindOf(err) {
	case dfs.NotFound, dfs.NotDirectory, dfs.IsDirectory, dfs.Conflict:
		if m.Snapshot != nil { // The file still exists in its snapshot.
			return nil, staleError(m, "the object is gone")
		}
	}
	return nil, err
}

// checked returns body if it has the fingerprint in m, and otherwise closes it.
func (f *Fetcher) checked(
	ctx context.Context, store ufs.Store, body io.ReadCloser, m *proto.FileRef,
) (io.ReadCloser, error) {
	if err := f.checkFingerprint(ctx, store, ufs.FingerprintOf(body), m); err != nil {
		_ = body.Close()
		return nil, err
	}
	return body, nil
}

// sameSource reports whether a and b are fetched from the same object. A dataset snapshot and the
// live tree can keep one file version in different places.
func sameSource(a, b *proto.FileRef) bool {
	return a.GetMountId() == b.GetMountId() && a.GetUfsPath() == b.GetUfsPath() &&
		a.GetSnapshot().GetObjectVersion() == b.GetSnapshot().GetObjectVersion()
}

// endChecker reads a file's last range, from a body that was opened with one more byte. It returns
// Stale instead of the final bytes if that byte exists. An equal fingerprint does not rule that
// out: during an overwrite, versitygw can report the old object's size with the new one's ETag.
type endChecker struct {
	io.ReadCloser
	file *proto.FileRef
	left int64
}

func (r *endChecker) Read(p []byte) (int, error) {
	if r.left == 0 {
		return 0, io.EOF
	}

	n, err := r.ReadCloser.Read(p[:min(int64(len(p)), r.left)])
	r.left -= int64(n)
	if r.left > 0 || errors.Is(err, io.EOF) {
		return n, err
	} else if err != nil {
		return 0, err
	}

	if _, err := io.ReadFull(r.ReadCloser, make([]byte, 1)); err == nil {
		return 0, staleError(r.file, "it is longer than %d bytes", r.file.Length)
	} else if !errors.Is(err, io.EOF) {
		return 0, err
	}
	return n, nil
}

// checkFingerprint returns Stale if got, the fingerprint of the opened object, differs from the one
// in m. If got is empty, it obtains the fingerprint with Stat. The result of Stat is not cached,
// because the object may change between reads.
func (f *Fetcher) checkFingerprint(ctx context.Context, store ufs.Store, got string, m *proto.FileRef) error {
	if m.Fingerprint == "" {
		return nil
	}

	if got == "" {
		e, err := store.Stat(ctx, m.UfsPath)
		if err != nil {
			return dfs.Wrap(err, "fetch", m.UfsPath)
		}
		got = e.Fingerprint
	}

	if got != m.Fingerprint {
		probeStale.Reached(f.h)
		f.Counters.StaleReads.Add(1)
		return staleError(m, "its fingerprint differs") // The caller may not be entitled to the new one.
	}
	return nil
}
