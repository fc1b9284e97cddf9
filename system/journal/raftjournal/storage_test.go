package raftjournal

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/types"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
)

func newMeta(t *testing.T, fs vfs.FS) *metaFile {
	t.Helper()
	m := &metaFile{fs: fileSystem{fs}}
	if _, err := m.Load("/"); err != nil {
		t.Fatal(err)
	}
	return m
}

// TestMetaFileCrash checks that the previous state is loaded after a torn write to the meta file.
func TestMetaFileCrash(t *testing.T) {
	fs := vfs.NewCrashableMem()
	m := newMeta(t, fs)
	rng := rand.New(rand.NewPCG(1, 1))
	for i := range 50 {
		if err := m.SetStable([]byte("term"), fmt.Append(nil, i)); err != nil {
			t.Fatal(err)
		}
		if err := m.CommitState(types.PersistentState{NextSegmentID: uint64(i)}); err != nil {
			t.Fatal(err)
		}

		// Tear the next write at a random offset.
		slot, err := makeSlot(metaState{Stable: map[string][]byte{"term": []byte("torn")}}, m.sequence+1)
		if err != nil {
			t.Fatal(err)
		}

		clone := fs.CrashClone(vfs.CrashCloneCfg{})
		f, err := clone.OpenReadWrite("/meta", vfs.WriteCategoryUnspecified)
		if err != nil {
			t.Fatal(err)
		}

		if _, err := f.WriteAt(slot[:rng.IntN(len(slot))], int64((m.sequence+1)%2*metaSlotBytes)); err != nil {
			t.Fatal(err)
		}

		again := newMeta(t, clone)
		if got, _ := again.GetStable([]byte("term")); string(got) != fmt.Sprint(i) ||
			again.state.Log.NextSegmentID != uint64(i) {
			t.Fatalf("after write %d: term %q, %+v", i, got, again.state.Log)
		}
		if err := again.SetStable([]byte("term"), []byte("x")); err != nil {
			t.Fatal(err)
		}
	}
}

// TestTermAfterClose checks that saving a term after the journal has closed exits the goroutine
// instead of panicking.
func TestTermAfterClose(t *testing.T) { testenv.Virtual(t, testTermAfterClose) }

func testTermAfterClose(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	meta := newMeta(t, vfs.NewMem())
	s := &stableStore{host: host.NewReal(), ctx: ctx, meta: meta, logger: raftLogger(discardLogger())}
	cancel()
	if err := meta.Close(); err != nil {
		t.Fatal(err)
	}

	ended, saved := make(chan struct{}), false
	go func() {
		defer close(ended)
		_ = s.SetUint64([]byte("CurrentTerm"), 2)
		saved = true
	}()

	<-ended
	if saved {
		t.Error("a term was saved in a closed file")
	}
}

func FuzzReadSlot(f *testing.F) {
	slot, err := makeSlot(metaState{Stable: map[string][]byte{"a": []byte("b")}}, 7)
	if err != nil {
		f.Fatal(err)
	}
	f.Add(slot)
	f.Fuzz(func(_ *testing.T, data []byte) { readSlot(data) })
}

// makeTree creates the given files under dir.
func makeTree(t testing.TB, fs fileSystem, dir string, files map[string][]byte) {
	t.Helper()
	for name, data := range files {
		path := fs.PathJoin(dir, name)
		if err := fs.MkdirAll(fs.PathDir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := fs.writeFile(path, bytes.Clone(data)); err != nil { // A vfs.File may modify the buffer.
			t.Fatal(err)
		}
	}
}

func someFiles() map[string][]byte {
	rng := rand.New(rand.NewPCG(2, 2))
	files := map[string][]byte{
		"empty": {}, "MANIFEST-000001": []byte("m"), "sub/deep/x": bytes.Repeat([]byte("x"), 512),
	}
	for i := range 5 {
		data := make([]byte, rng.IntN(3000))
		for k := range data {
			data[k] = byte(rng.Uint32())
		}
		files[fmt.Sprintf("%06d.sst", i)] = data
	}
	return files
}

func wantTree(t *testing.T, fs fileSystem, dir string, files map[string][]byte) {
	t.Helper()
	count := 0
	err := fs.walk(dir, "", func(rel string, _ int64) error {
		count++
		data, err := fs.readFile(fs.PathJoin(dir, rel))
		if err == nil && !bytes.Equal(data, files[rel]) {
			err = fmt.Errorf("%s differs", rel)
		}
		return err
	})
	if err != nil || count != len(files) {
		t.Fatalf("%d files, want %d; %v", count, len(files), err)
	}
}

func TestStream(t *testing.T) {
	fs := fileSystem{vfs.NewMem()}
	files := someFiles()
	makeTree(t, fs, "/from", files)
	var stream bytes.Buffer
	if err := writeStream(&stream, fs, "/from", 42); err != nil {
		t.Fatal(err)
	}

	size, err := streamSize(fs, "/from", 42)
	if err != nil || size != int64(stream.Len()) {
		t.Fatalf("the stream has %d bytes, but streamSize is %d (%v)", stream.Len(), size, err)
	}

	index, err := readStream(bytes.NewReader(stream.Bytes()), fs, "/to", "/broken")
	if err != nil || index != 42 {
		t.Fatal(index, err)
	}
	wantTree(t, fs, "/to", files)

	// Damage at any offset must be detected or harmless, and truncation must be detected.
	for at := 0; at < stream.Len(); at += 97 {
		bad := bytes.Clone(stream.Bytes())
		bad[at] ^= 0x10
		dir := fmt.Sprintf("/bad%d", at)
		if index, err := readStream(bytes.NewReader(bad), fs, dir, "/broken"); err == nil {
			if index != 42 {
				t.Fatalf("byte %d: index %d", at, index)
			}
			wantTree(t, fs, dir, files)
		}

		if _, err := readStream(bytes.NewReader(stream.Bytes()[:at]), fs, dir+"cut", "/broken"); err == nil &&
			at < stream.Len()-3*tarBlockBytes {
			t.Fatalf("accepted the first %d of %d bytes", at, stream.Len())
		}
	}
}

func FuzzReadStream(f *testing.F) {
	fs := fileSystem{vfs.NewMem()}
	makeTree(f, fs, "/from", map[string][]byte{"a": []byte("data"), "b/c": {}})
	var stream bytes.Buffer
	if err := writeStream(&stream, fs, "/from", 1); err != nil {
		f.Fatal(err)
	}

	f.Add(stream.Bytes())
	f.Fuzz(func(t *testing.T, data []byte) {
		fs := fileSystem{vfs.NewMem()}
		_, _ = readStream(bytes.NewReader(data), fs, "/in/to", "/broken")
		names, _ := fs.List("/")
		if len(names) > 1 || (len(names) == 1 && names[0] != "in") {
			t.Fatalf("it wrote outside its directory: %q", names)
		}
	})
}

func command(index uint64, size int) *raft.Log {
	data := make([]byte, size)
	return &raft.Log{Index: index, Type: raft.LogCommand, Data: data, Extensions: checksum(data)}
}

func TestLogCacheBound(t *testing.T) {
	c := logCache{limit: 10_000}
	for i := uint64(1); i < 1000; i++ {
		c.add([]*raft.Log{command(i, int(i*7%900))})
		if c.bytes > c.limit {
			t.Fatalf("%d bytes, limit %d", c.bytes, c.limit)
		}
	}

	var l raft.Log
	if !c.get(999, &l) || l.Index != 999 || c.get(1, &l) || c.get(1000, &l) {
		t.Fatal("the cache does not hold exactly the newest entries")
	}

	c.add([]*raft.Log{command(2000, 1)}) // Add an entry that does not follow the cached ones.
	if c.get(999, &l) || !c.get(2000, &l) {
		t.Fatal("a gap within the cache")
	}

	c.invalidate(1990, 2000)
	if c.get(2000, &l) {
		t.Fatal("a removed entry is there")
	}
}

// TestLastSegmentLost checks that a log does not open without its newest entries.
func TestLastSegmentLost(t *testing.T) { testenv.Virtual(t, testLastSegmentLost) }

func testLastSegmentLost(t *testing.T) {
	empty := func(path string) error { return os.Truncate(path, 0) }
	for name, lose := range map[string]func(string) error{"deleted": os.Remove, "emptied": empty} {
		dir := t.TempDir()
		open := func() (*logStore, error) {
			return openLog(host.NewReal(), fileSystem{vfs.Default}, dir, 1<<20, raftLogger(testLogger()))
		}

		s, err := open()
		if err != nil {
			t.Fatal(err)
		}

		segments, _ := filepath.Glob(dir + "/*.wal")
		entry := &raft.Log{Index: 1, Type: raft.LogNoop}
		if err := errors.Join(s.StoreLog(entry), s.close(), lose(segments[0])); err != nil {
			t.Fatal(err)
		}

		for range 2 { // The first attempt must not replace the segment.
			if _, err := open(); !dfs.IsKind(err, dfs.Corrupted) {
				t.Errorf("%s: got %v, want Corrupted", name, err)
			}
		}
	}
}

// TestLastCommand checks that lastCommand finds the latest entry that is a command, skipping Raft's
// no-op entries, across elections, truncation, a restart and snapshot installation.
func TestLastCommand(t *testing.T) { testenv.Virtual(t, testLastCommand) }

func testLastCommand(t *testing.T) {
	fs := fileSystem{vfs.NewMem()}
	open := func() *logStore {
		s, err := openLog(host.NewReal(), fs, "/log", 1<<20, raftLogger(testLogger()))
		if err != nil {
			t.Fatal(err)
		}
		return s
	}

	s := open()
	own := func(index uint64) *raft.Log { return &raft.Log{Index: index, Type: raft.LogNoop} }

	store := func(logs ...*raft.Log) {
		t.Helper()
		if err := s.StoreLogs(logs); err != nil {
			t.Fatal(err)
		}
	}

	want := func(index, applied, want uint64) {
		t.Helper()
		if got := s.lastCommand(index, applied); got != want {
			var l raft.Log
			t.Log(s.GetLog(got, &l), l)
			t.Fatalf("last command at or below %d with %d applied: %d, want %d", index, applied, got, want)
		}
	}

	want(0, 0, 0)
	store(own(1), own(2), command(3, 1), own(4), own(5))
	want(2, 0, 0)
	want(5, 0, 3)
	want(5, 3, 3)
	if err := s.DeleteRange(3, 5); err != nil { // A new leader overwrites these entries.
		t.Fatal(err)
	}

	store(own(3), command(4, 1), own(5))
	want(5, 0, 4)
	want(3, 0, 0)
	if err := s.close(); err != nil {
		t.Fatal(err)
	}

	s = open()
	want(5, 0, 4)
	want(3, 0, 0)
	store(command(6, 1))
	if err := s.DeleteRange(1, 6); err != nil { // Install a snapshot at index 90 whose last command is 88.
		t.Fatal(err)
	}

	store(own(91), own(92))
	want(92, 88, 88)
	want(90, 88, 88)
	store(command(93, 1))
	want(93, 88, 93)

	for i := uint64(94); i < 94+2*maxInternalEntries; i++ {
		store(own(i))
	}

	want(93+2*maxInternalEntries, 93, 93)
	if n := s.internal.count(); n > 2*maxInternalEntries {
		t.Errorf("%d internal entries are still tracked", n)
	}
	if err := s.close(); err != nil {
		t.Fatal(err)
	}
}
