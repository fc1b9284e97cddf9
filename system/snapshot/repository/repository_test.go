package repository

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"testing"

	gproto "google.golang.org/protobuf/proto"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/snapshot"
	"github.com/forebay/forebay/system/snapshot/manifest"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/mem"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newRepository() *Repository {
	h := host.NewReal()
	return &Repository{Host: h, Store: mem.New(h), Dir: ufs.SnapshotRepository}
}

const testFiles = 1500

// putSnapshot stores a snapshot with copies, and returns its chunks, children first.
func putSnapshot(t *testing.T, r *Repository, name string) (_ *proto.DatasetSnapshot, chunks []*manifest.Chunk) {
	ctx := t.Context()
	check(t, r.write(ctx, "original", []byte("x"), ufs.Condition{}))
	original, err := r.Store.Stat(ctx, r.path("original"))
	check(t, err)

	b, err := manifest.NewBuilder(nil, func(c *manifest.Chunk) error {
		chunks = append(chunks, c)
		_, err := r.PutChunk(ctx, c)
		return err
	})
	check(t, err)

	for i := range testFiles {
		e := &proto.ManifestEntry{Length: 1, Fingerprint: original.Fingerprint, Copy: r.NewCopyNames(1)[0]}
		e.CopyFingerprint, err = r.PutCopy(ctx, e.Copy, nil,
			ufs.ObjectVersion{Path: r.path("original"), Fingerprint: e.Fingerprint, Size: 1})
		check(t, cmp.Or(err, b.Add(fmt.Sprintf("f%05d", i), e)))
	}

	root, err := b.Finish()
	s := &proto.DatasetSnapshot{Name: name, Source: &proto.SnapshotSource{Id: 1, Root: root, RepositoryDir: r.Dir}}
	check(t, cmp.Or(err, r.PutDescriptor(ctx, s)))
	return s, chunks
}

// TestSweep checks that a sweep in several passes removes exactly the garbage, and that damage,
// which Verify passes and PutChunk repairs, prevents it.
func TestSweep(t *testing.T) { testenv.Virtual(t, testSweep) }

func testSweep(t *testing.T) {
	r := newRepository()
	ctx := t.Context()
	kept, chunks := putSnapshot(t, r, "kept")
	removed, garbage := putSnapshot(t, r, "removed")
	check(t, r.RemoveDescriptor(ctx, removed))
	for _, foreign := range []string{"chunks/00/notes", "copies/00/" + strings.Repeat("f", 64), "snapshots/notes/x"} {
		check(t, r.write(ctx, foreign, nil, ufs.Condition{}))
	}

	wantVerified := func(files, damage int) {
		t.Helper()
		part, err := r.Verify(ctx, kept.Source, "", nil)
		if err != nil || int(part.Files) != files || len(part.Damage) != damage {
			t.Fatalf("Verify = %v, %v, want %d files and %d problems", part, err, files, damage)
		}
	}

	for _, name := range []string{descriptorPath(kept.Name), snapshot.ChunkPath(chunks[0].Ref().Digest)} {
		check(t, r.write(ctx, name, []byte("damaged"), ufs.Condition{}))
		if n, err := r.Sweep(ctx); n != 0 || !dfs.IsKind(err, dfs.Corrupted) {
			t.Fatalf("with a damaged %s, Sweep = %d, %v", name, n, err)
		}
		check(t, cmp.Or(r.RemoveName(ctx, kept.Name), r.PutDescriptor(ctx, kept)))
	}
	wantVerified(testFiles-chunks[0].Len(), 1)

	for i, c := range chunks {
		if written, err := r.PutChunk(ctx, c); err != nil || written != (i == 0) {
			t.Fatalf("PutChunk(%d) = %v, %v", i, written, err)
		}
	}

	if n, err := r.sweep(ctx, testFiles/4); err != nil || int(n) != testFiles+len(garbage) {
		t.Errorf("sweep = %d, %v, want %d", n, err, testFiles+len(garbage))
	}
	wantVerified(testFiles, 0)
}

// TestNameIsUnique checks that a second snapshot can neither take a name nor free it.
func TestNameIsUnique(t *testing.T) { testenv.Virtual(t, testNameIsUnique) }

func testNameIsUnique(t *testing.T) {
	r := newRepository()
	ctx := t.Context()
	first, _ := putSnapshot(t, r, "v1")
	second := gproto.CloneOf(first)
	second.Source.Id++
	second.Created++

	if err := r.PutDescriptor(ctx, second); !dfs.IsKind(err, dfs.AlreadyExists) {
		t.Errorf("PutDescriptor = %v, want AlreadyExists", err)
	}
	check(t, cmp.Or(r.PutDescriptor(ctx, first), r.RemoveDescriptor(ctx, second)))
	if got, err := r.Descriptor(ctx, "v1"); err != nil || !snapshot.Same(got, first) {
		t.Errorf("Descriptor = %v, %v, want the first snapshot", got, err)
	}
}

// TestLockGaps checks that a holder notices a gap, even if another executor has taken the lock
// again.
func TestLockGaps(t *testing.T) { testenv.Virtual(t, testLockGaps) }

func testLockGaps(t *testing.T) {
	r := newRepository()
	ctx := t.Context()
	var state LockState
	l := r.CreationLock(1, &state)
	check(t, cmp.Or(l.Renew(ctx), l.Renew(ctx), r.newLock(sweepLock, 2, new(LockState)).Renew(ctx)))
	if contended, err := l.Contended(ctx); !contended || state.Lost {
		t.Fatalf("Contended = %v, %v with %+v, want a held lock that waits for the sweep", contended, err, state)
	}

	old := state
	old.Stored = old.Stored.Add(-LockLifetime)
	check(t, r.CreationLock(1, &old).Renew(ctx))

	l.Release(ctx)
	check(t, cmp.Or(r.CreationLock(1, new(LockState)).Renew(ctx), l.Renew(ctx)))
	if !old.Lost || !state.Lost {
		t.Errorf("lost after expiry: %v, after removal: %v", old.Lost, state.Lost)
	}
}

// flatStore adds flat listings with pages of ten keys.
type flatStore struct {
	ufs.Store
	h        host.Host
	listings int
}

func (s *flatStore) ListKeys(ctx context.Context, dir string, r ufs.KeyRange) (all []ufs.Entry, more bool, err error) {
	s.listings++
	err = ufs.TreeListing{Host: s.h, Store: s.Store, Dir: dir, Visit: func(page []ufs.Entry) error {
		all = append(all, page...)
		return nil
	}}.Run(ctx, r.After)
	return all[:min(len(all), 10)], len(all) > 10, err
}

// TestCurrent checks that listings find the same as a request for each object.
func TestCurrent(t *testing.T) { testenv.Virtual(t, testCurrent) }

func testCurrent(t *testing.T) {
	r := newRepository()
	ctx := t.Context()
	var objects []ufs.ObjectVersion
	for i := range 100 {
		name := fmt.Sprintf("d%d/f%d", i%3, i)
		if i%7 != 0 {
			check(t, r.write(ctx, name, []byte(name), ufs.Condition{}))
		}
		objects = append(objects, slices.Repeat([]ufs.ObjectVersion{{Path: r.path(name)}}, i%4)...)
	}

	want, err := r.Current(ctx, r.Store, objects)
	check(t, err)
	flat := &flatStore{Store: r.Store, h: r.Host}
	if got, err := r.Current(ctx, flat, objects); !slices.Equal(got, want) || flat.listings < 5 || flat.listings > 10 {
		t.Errorf("after %d listings, Current = %v, %v\nwant %v", flat.listings, got, err, want)
	}
}

// FuzzDescriptor checks that an accepted descriptor names a possible chunk, and encodes unchanged.
func FuzzDescriptor(f *testing.F) {
	root := &proto.ManifestRef{Digest: make([]byte, sha256.Size), Size: 100, Files: 1}
	f.Add(encodeDescriptor(&proto.DatasetSnapshot{Directory: "/d", Source: &proto.SnapshotSource{Root: root}}))
	f.Add([]byte(`{"format": 1, "digest": "sha256:00", "rootSize": -1}`))

	f.Fuzz(func(t *testing.T, data []byte) {
		s, err := decodeDescriptor(data)
		if err != nil {
			return
		}

		again, err := decodeDescriptor(encodeDescriptor(s))
		if err != nil || !gproto.Equal(s, again) || !manifest.ValidRef(s.Source.Root) {
			t.Fatalf("%v became %v, %v", s, again, err)
		}
	})
}
