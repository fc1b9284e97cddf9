package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/store"
	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/security"
	"github.com/forebay/forebay/system/snapshot"
	"github.com/forebay/forebay/system/snapshot/repository"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/workloads/content"
)

// snapshotReader is an ordinary user who reads /data/.snapshot/v1, in a bucket with versioning.
type snapshotReader struct {
	snapshotRig
	ann       *client.Client
	rootChunk string // its path in the store
}

func newSnapshotReader(t *testing.T, nodes, files int) *snapshotReader {
	r := &snapshotReader{snapshotRig: newSnapshotRig(t, nodes, true, files, files)}
	digest, _ := repository.ParseDigest(r.create("v1", admin.SnapshotOptions{Mode: new(uint32(0o444))}).Digest)
	r.rootChunk = "data/" + ufs.SnapshotRepository + "/" + snapshot.ChunkPath(digest)
	r.step("create a credential", func(ctx context.Context) error {
		return r.api.CreateCredential(ctx, security.Credential{
			Kind: security.BearerToken, ID: "ann", User: "ann", Secret: security.HashToken("ann.secret"),
		})
	})

	r.advance(5 * time.Second)
	r.reconnect()
	return r
}

// reconnect replaces the user's client with one that has no grant and no chunks.
func (r *snapshotReader) reconnect() {
	r.step("connect", func(context.Context) (err error) {
		r.ann, err = r.c.ClientOn(r.n, func(c *hostclient.Config) {
			c.Host = WithToken(r.n, "ann.secret")
			c.Identity = dfs.Identity{}
		})
		return err
	})
}

func liveFile(i int) string     { return fmt.Sprintf("/data/0000/f%06d", i) }
func recordedFile(i int) string { return fmt.Sprintf("/data/.snapshot/v1/0000/f%06d", i) }

// readRecorded checks that f has the original content of file i.
func readRecorded(f *client.File, i int) error {
	got, err := io.ReadAll(f)
	if err == nil && !bytes.Equal(got, content.Of(liveFile(i), 0).Bytes(10)) {
		return fmt.Errorf("file %d has the wrong bytes %x", i, got)
	}
	return err
}

func (r *snapshotReader) readFile(ctx context.Context, i int) error {
	f, err := r.ann.Open(ctx, recordedFile(i))
	if err != nil {
		return err
	}
	defer f.Close()
	return readRecorded(f, i)
}

func (r *snapshotReader) wantReadWithin(limit time.Duration, i int) {
	r.t.Helper()
	r.step("read", func(ctx context.Context) error {
		began := r.w.Sched.Elapsed()
		err := r.readFile(ctx, i)
		if took := r.w.Sched.Elapsed() - began; err == nil && took > limit {
			return fmt.Errorf("file %d took %v, want at most %v", i, took, limit)
		}
		return err
	})
}

func (r *snapshotReader) wantError(do func(context.Context) error, kinds ...dfs.Kind) {
	r.t.Helper()
	r.step("fail", func(ctx context.Context) error {
		if err := do(ctx); err == nil || !slices.Contains(kinds, dfs.KindOf(err)) {
			return fmt.Errorf("want one of %v, got: %w", kinds, err)
		}
		return nil
	})
}

func (r *snapshotReader) statFirst(ctx context.Context) error {
	_, err := r.ann.Stat(ctx, recordedFile(0))
	return err
}

// openFiles opens the first n files, and reads nothing.
func (r *snapshotReader) openFiles(n int) []*client.File {
	files := make([]*client.File, n)
	r.step("open", func(context.Context) (err error) {
		for i := 0; i < n && err == nil; i++ {
			files[i], err = r.ann.Open(context.Background(), recordedFile(i))
		}
		return err
	})
	return files
}

// TestSnapshotReadWithoutMasters reads uncached files and chunks until the token expires.
func TestSnapshotReadWithoutMasters(t *testing.T) {
	const files, pause, stall = 2700, 900 * time.Millisecond, 50 * time.Millisecond
	r := newSnapshotReader(t, 1, files)
	r.ann = r.client // Workers accept a bearer token for only 15 minutes without masters.
	r.wantReadWithin(stall, 0)
	f := r.openFiles(1)[0]
	r.c.CrashMaster(0)

	for i := range files { // 45 minutes
		r.wantReadWithin(stall, i)
		r.advance(pause)
	}

	r.advance(security.ReadTokenLifetime - 45*time.Minute)
	r.wantError(r.statFirst, dfs.Unavailable, dfs.DeadlineExceeded)
	r.wantError(func(context.Context) error { return readRecorded(f, 0) }, dfs.Unavailable, dfs.DeadlineExceeded)

	r.restart(0)
	r.advance(time.Minute)
	r.wantReadWithin(time.Second, 0)
}

// TestSnapshotTokenRenewal checks that open files and statuses outlive their tokens and keys, at a
// cost to the master that does not depend on their number.
func TestSnapshotTokenRenewal(t *testing.T) {
	const perRound = 50
	r := newSnapshotReader(t, 1, 3*perRound)
	files := r.openFiles(3 * perRound)

	rotate := func(dropOld bool) {
		r.step("rotate", func(ctx context.Context) error {
			masters := admin.NewMasters(r.n, r.c.Addresses(), time.Minute)
			defer masters.Close()
			_, err := masters.RotateKeys(ctx, dropOld)
			return err
		})
	}

	for round, event := range []func(){
		func() { r.advance(2 * time.Hour) }, func() { rotate(false) }, func() { rotate(true) },
	} {
		event()
		r.advance(5 * time.Second)

		before := r.c.Masters[0].Requests()
		r.step("read", func(ctx context.Context) (err error) {
			for i := round * perRound; i < (round+1)*perRound && err == nil; i++ {
				if i%2 == 1 {
					files[i], err = r.ann.OpenStatus(ctx, files[i].Status())
				}
				if err == nil {
					err = readRecorded(files[i], i)
				}
			}
			return err
		})

		if n := r.c.Masters[0].Requests() - before; n > 6 { // This includes heartbeats.
			t.Errorf("round %d: %d files have cost the master %d requests", round, perRound, n)
		}
	}
}

// TestSnapshotRevocation checks that a chmod stops lookups within the lease, and open files within
// the token's lifetime.
func TestSnapshotRevocation(t *testing.T) {
	r := newSnapshotReader(t, 1, 1)
	f := r.openFiles(1)[0]
	r.step("chmod", func(ctx context.Context) error {
		private := &proto.SetSnapshotAccess{Path: "/data", Name: "v1", Mode: new(uint32(0o400))}
		return r.api.SetSnapshotAccess(ctx, private)
	})

	r.advance(snapshot.Lease)
	r.wantError(r.statFirst, dfs.PermissionDenied)
	r.advance(security.ReadTokenLifetime)
	r.wantError(func(context.Context) error { return readRecorded(f, 0) }, dfs.PermissionDenied)
}

// TestSnapshotChunkFailover stops the worker that has cached the manifest. If it hangs, first the
// client and then the next worker wait for it.
func TestSnapshotChunkFailover(t *testing.T) {
	for _, tt := range []struct {
		stop  func(*world.Node)
		limit time.Duration
	}{{(*world.Node).Crash, time.Second}, {(*world.Node).Pause, 14 * time.Second}} {
		r := newSnapshotReader(t, 3, 1)
		r.step("stat", r.statFirst)

		stopped := 0
		for i, n := range r.c.Workers {
			if r.c.Worker(i).Store().Tiers()[0].UsedBytes > 0 {
				tt.stop(n)
				stopped++
			}
		}
		if stopped != 1 {
			t.Fatalf("%d workers have the manifest, want 1", stopped)
		}

		r.reconnect()
		r.wantReadWithin(tt.limit, 0)
	}
}

// TestSnapshotChunkDamage checks that a bad chunk never makes files look absent, and that no cache
// remembers it after its repair.
func TestSnapshotChunkDamage(t *testing.T) {
	r := newSnapshotReader(t, 1, 1)
	intact, err := r.c.Store.Peek(r.rootChunk)
	if err != nil {
		t.Fatal(err)
	}

	list := func(ctx context.Context) (failed error) {
		for _, err := range r.ann.List(ctx, "/data/.snapshot/v1/0000") {
			failed = err
		}
		return failed
	}

	r.step("lose", func(ctx context.Context) error {
		return r.c.Store.Rename(ctx, r.rootChunk, "saved", ufs.RenameOptions{})
	})
	r.wantError(r.statFirst, dfs.DataLost)
	r.wantError(list, dfs.DataLost)

	for _, size := range []int64{intact.Size - 1, intact.Size} {
		r.putObjects(size, r.rootChunk)
		r.wantError(r.statFirst, dfs.Corrupted)
		r.wantError(list, dfs.Corrupted)
	}

	r.step("repair", func(ctx context.Context) error {
		return r.c.Store.Rename(ctx, "saved", r.rootChunk, ufs.RenameOptions{})
	})
	r.wantReadWithin(time.Second, 0)
}

// TestSnapshotSharesStaleFetch lets a snapshot's reader join the fetch of a live file whose object
// has been overwritten.
func TestSnapshotSharesStaleFetch(t *testing.T) {
	r := newSnapshotReader(t, 1, 2)
	r.step("stat", r.statFirst)
	r.putObjects(10, liveFile(0)[1:])

	r.step("read", func(ctx context.Context) error {
		live, err := r.client.Open(ctx, liveFile(0))
		if err != nil {
			return err
		}
		defer live.Close()

		readLive := func() error {
			if readRecorded(live, 0) == nil {
				return errors.New("the live file's fetch has succeeded")
			}
			return nil
		}

		readers := host.NewGroup(r.n, 0)
		return errors.Join(
			r.c.Store.SetFaults(store.Faults{Stalled: true}),
			readers.Go(ctx, "live", readLive), r.n.Sleep(ctx, 50*time.Millisecond),
			readers.Go(ctx, "snapshot", func() error { return r.readFile(ctx, 0) }),
			r.n.Sleep(ctx, 50*time.Millisecond),
			r.c.Store.SetFaults(store.Faults{}), readers.Wait(ctx))
	})
}
