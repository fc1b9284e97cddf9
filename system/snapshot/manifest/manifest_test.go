package manifest

import (
	"context"
	"encoding/hex"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

// model is the content of a manifest, by path.
type model map[string]*proto.ManifestEntry

func file(length int) *proto.ManifestEntry {
	return &proto.ManifestEntry{Length: int64(length), Fingerprint: fmt.Sprintf("%032x", length)}
}

var directory = &proto.ManifestEntry{Type: proto.FileType_FILE_TYPE_DIRECTORY}

func (m model) paths() []string {
	var keys []string
	for path := range m {
		keys = append(keys, string(KeyOf(path)))
	}
	slices.Sort(keys)

	for i, key := range keys {
		keys[i] = Key(key).Path()
	}
	return keys
}

// randomModel has names that sort on both sides of a slash.
func randomModel(r *rand.Rand, entries int) model {
	m, dirs := model{}, []string{""}
	for len(m) < entries {
		name := fmt.Sprint(r.IntN(1000), []string{"", ".x", "\x01", "é", " "}[r.IntN(5)])
		path := ufs.Join(dirs[r.IntN(1+r.IntN(len(dirs)))], name)
		switch {
		case m[path] != nil:
		case r.IntN(200) == 0:
			m[path] = directory
			dirs = append(dirs, path)
		default:
			m[path] = file(r.IntN(100))
		}
	}
	return m
}

// chunkStore keeps chunks in memory.
type chunkStore struct {
	testing.TB
	chunks       map[string]*Chunk
	bytes, loads int
}

func newChunkStore(t testing.TB) *chunkStore { return &chunkStore{TB: t, chunks: map[string]*Chunk{}} }

func (s *chunkStore) ok(err error) {
	if err != nil {
		s.Helper()
		s.Fatal(err)
	}
}

func (s *chunkStore) put(c *Chunk) (err error) {
	if s.chunks[string(c.ref.Digest)] == nil {
		s.bytes += len(c.data)
		s.chunks[string(c.ref.Digest)], err = Verify(c.Ref(), c.Bytes())
	}
	return err
}

func (s *chunkStore) tree(root *proto.ManifestRef) Tree {
	return Tree{Root: root, Load: func(_ context.Context, ref *proto.ManifestRef, _ []byte) (*Chunk, error) {
		s.loads++
		if c := s.chunks[string(ref.Digest)]; c != nil {
			return c, nil
		}
		return nil, damaged(ref, "it is missing")
	}}
}

// build writes m. Unless resumeEvery is 0, it continues from a checkpoint after so many entries.
func (s *chunkStore) build(m model, resumeEvery int) Tree {
	b, err := NewBuilder(nil, s.put)
	s.ok(err)

	for i, path := range m.paths() {
		s.ok(b.Add(path, m[path]))
		if resumeEvery > 0 && i%resumeEvery == 0 {
			b, err = NewBuilder(b.Checkpoint(), s.put)
			s.ok(err)
		}
	}

	root, err := b.Finish()
	s.ok(err)
	return s.tree(root)
}

func (s *chunkStore) collect(entries func(func(*Entry, error) bool)) (paths []string) {
	for e, err := range entries {
		s.ok(err)
		paths = append(paths, e.Path)
	}
	return paths
}

func TestTreeAgreesWithModel(t *testing.T) {
	for _, entries := range []int{0, 1, 700, 30_000} {
		s := newChunkStore(t)
		m := randomModel(rand.New(rand.NewPCG(1, 2)), entries)
		tree := s.build(m, 0)
		paths := m.paths()
		if !slices.Equal(s.collect(tree.All(t.Context(), "")), paths) {
			t.Fatalf("All differs for %d entries", entries)
		}
		if !slices.Equal(s.build(m, 331).Root.Digest, tree.Root.Digest) {
			t.Errorf("checkpoints change the digest of %d entries", entries)
		}

		checkDirectory(s, tree, m, paths, "")
		for _, path := range paths {
			e, _ := tree.Get(t.Context(), path)
			absent, err := tree.Get(t.Context(), path+"!")
			if e == nil || e.Fingerprint != m[path].Fingerprint || absent != nil || err != nil {
				t.Fatalf("at %q: got %v, and beside it %v, %v", path, e, absent, err)
			}
			if m[path] == directory {
				checkDirectory(s, tree, m, paths, path)
			}
		}
	}
}

func checkDirectory(s *chunkStore, tree Tree, m model, paths []string, dir string) {
	var children []string
	var want Totals
	for _, path := range paths {
		if path == dir || !ufs.Inside(dir, path) {
			continue
		}
		want = want.plus(totalsOfEntry(m[path]))
		if parent, _ := ufs.Split(path); parent == dir {
			children = append(children, path)
		}
	}
	slices.Sort(children)

	if got, err := tree.Totals(s.Context(), dir); got != want {
		s.Fatalf("totals of %q: got %v, %v; want %v", dir, got, err, want)
	}
	if !slices.Equal(s.collect(tree.List(s.Context(), dir, "")), children) {
		s.Fatalf("the listing of %q differs", dir)
	}

	if half := len(children) / 2; half > 0 {
		_, after := ufs.Split(children[half-1])
		if !slices.Equal(s.collect(tree.List(s.Context(), dir, after)), children[half:]) {
			s.Fatalf("the listing of %q after %q differs", dir, after)
		}
	}
}

func (s *chunkStore) diff(a, b Tree) (paths []string) {
	for c, err := range Diff(s.Context(), a, b) {
		s.ok(err)
		if c.Before == nil {
			paths = append(paths, c.After.Path)
		} else {
			paths = append(paths, c.Before.Path)
		}
	}
	return paths
}

func TestDiffIsExact(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 4))
	s := newChunkStore(t)
	before := randomModel(r, 20_000)
	a := s.build(before, 0)
	paths := before.paths()

	for _, changes := range []int{0, 3, 300, len(paths)} {
		after := maps.Clone(before)
		changed := model{}
		for n, i := range r.Perm(len(paths))[:changes] {
			path := paths[i]
			switch {
			case n%3 == 0 || n > 300: // The last round leaves a tree of fewer levels.
				delete(after, path)
			case n%3 == 1:
				path += "new"
				fallthrough
			default:
				after[path] = file(1000)
			}
			changed[path] = directory
		}

		b := s.build(after, 0)
		if want := changed.paths(); !slices.Equal(s.diff(a, b), want) || !slices.Equal(s.diff(b, a), want) {
			t.Errorf("the diff of %d changes is wrong", changes)
		}
	}
}

func TestSmallChangeSharesChunks(t *testing.T) {
	s := newChunkStore(t)
	m := model{}
	for i := range 40_000 {
		m[fmt.Sprint(i%1000)] = directory
		m[fmt.Sprint(i%1000, "/", i)] = file(i)
	}
	a := s.build(m, 0)
	first := s.bytes

	for i := range 25 {
		m[fmt.Sprint("500/new", i)] = file(i)
	}
	changes := s.diff(a, s.build(m, 0))
	if added := s.bytes - first; added > first/20 || len(changes) != 25 || s.loads > 16 {
		t.Errorf("%d new bytes after %d; %d changes from %d loads", added, first, len(changes), s.loads)
	}
}

// TestFormat checks the example in docs/reference/snapshot-format.md.
func TestFormat(t *testing.T) {
	s := newChunkStore(t)
	tree := s.build(model{"a": directory, "a/b": {Length: 5, Fingerprint: "e"}}, 0)
	want := strings.ReplaceAll("46424d414e494631 00  02 0061 02 0801  04 61000062 05 10052a0165", " ", "")
	if got := hex.EncodeToString(s.chunks[string(tree.Root.Digest)].data); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

type record struct {
	key   Key
	value interface{ MarshalVT() ([]byte, error) }
}

func encode(level int, records ...record) []byte {
	data := newOpenChunk(level).data
	for _, r := range records {
		value, _ := r.value.MarshalVT()
		data = appendRecord(data, r.key, value)
	}
	return data
}

func hostileChunks() map[string][]byte {
	at := func(key Key) []byte { return encode(0, record{key, file(1)}) }
	with := func(e *proto.ManifestEntry) []byte { return encode(0, record{"\x00a", e}) }
	huge := &proto.ManifestRef{Digest: make([]byte, 32), Size: 100, Bytes: maxTotal}

	return map[string][]byte{
		"parent":          at(KeyOf("../secret")),
		"slash in a name": at("\x00a/b"),
		"other spelling":  at("a\x00b"),
		"repository":      at(KeyOf(ufs.SnapshotRepository + "/copies")),
		"truncated":       at("\x00a")[:20],
		"duplicate":       encode(0, record{"\x00a", file(1)}, record{"\x00a", file(2)}),
		"no fingerprint":  with(&proto.ManifestEntry{Length: 1}),
		"negative length": with(file(-1)),
		"device":          with(&proto.ManifestEntry{Type: proto.FileType_FILE_TYPE_SPECIAL}),
		"empty link":      with(&proto.ManifestEntry{Type: proto.FileType_FILE_TYPE_SYMLINK}),
		"short copy":      with(&proto.ManifestEntry{Copy: []byte{1}, CopyFingerprint: "x"}),
		"ACL":             with(&proto.ManifestEntry{Xattrs: []*proto.ManifestXattr{{Name: dfs.ACLXattr}}}),
		"empty index":     encode(1),
		"skipped level":   encode(2, record{"\x00a", huge}),
		"overflow":        encode(1, record{"\x00a", huge}, record{"\x00b", huge}),
	}
}

func TestHostileChunksAreRefused(t *testing.T) {
	for name, data := range hostileChunks() {
		if _, err := Decode(data); !dfs.IsKind(err, dfs.Corrupted) {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestMisplacedChunksAreRefused(t *testing.T) {
	s := newChunkStore(t)
	ac := s.build(model{"a": file(1), "c": file(1)}, 0).Root
	b := s.build(model{"b": file(1)}, 0).Root
	if _, err := Verify(b, s.chunks[string(ac.Digest)].data); !dfs.IsKind(err, dfs.Corrupted) {
		t.Errorf("another chunk: got %v", err)
	}

	for name, records := range map[string][]record{
		"repeated":     {{"\x00b", b}, {"\x00c", b}},
		"overlapping":  {{"\x00a", ac}, {"\x00b", b}},
		"empty":        {{"\x00a", s.build(nil, 0).Root}},
		"wrong totals": {{"\x00b", &proto.ManifestRef{Digest: b.Digest, Size: b.Size}}},
	} {
		root, err := Decode(encode(1, records...))
		s.ok(err)
		s.ok(s.put(root))

		for _, last := range s.tree(root.ref).All(t.Context(), "") {
			err = last
		}
		if !dfs.IsKind(err, dfs.Corrupted) {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

// FuzzDecode checks that a scan of any accepted chunk yields only safe paths, which Get finds too.
func FuzzDecode(f *testing.F) {
	leaves := newChunkStore(f)
	valid := leaves.build(model{"a": directory, "a/b": file(1)}, 0)
	f.Add(leaves.chunks[string(valid.Root.Digest)].data)
	f.Add(encode(1, record{"\x00a", valid.Root}))
	for _, data := range hostileChunks() {
		f.Add(data)
	}

	f.Fuzz(func(t *testing.T, data []byte) {
		c, err := Decode(data)
		if err != nil {
			return
		}

		s := &chunkStore{TB: t, chunks: maps.Clone(leaves.chunks)}
		s.ok(s.put(c))
		tree := s.tree(c.ref)
		_, _ = tree.Totals(t.Context(), "a")

		for e, err := range tree.All(t.Context(), "") {
			if err != nil {
				return
			}

			s.ok(ufs.CheckPath("fuzz", e.Path))
			if found, err := tree.Get(t.Context(), e.Path); found == nil {
				t.Fatalf("Get(%q): %v", e.Path, err)
			}
		}
		s.diff(tree, s.tree(valid.Root))
	})
}

func FuzzCheckpoint(f *testing.F) {
	discard := func(*Chunk) error { return nil }
	b, _ := NewBuilder(nil, discard)
	_ = b.Add("a", file(1))
	f.Add(b.Checkpoint())

	f.Fuzz(func(_ *testing.T, checkpoint []byte) {
		if b, err := NewBuilder(checkpoint, discard); err == nil {
			_ = b.Add(b.Last()+"x", file(1))
			_, _ = b.Finish()
		}
	})
}
