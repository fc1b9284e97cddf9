package format0

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"fmt"
	"hash/crc32"
	"io"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"path"
	"strings"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/disk"
	"github.com/forebay/forebay/system/journal"
	"github.com/forebay/forebay/system/journal/raftjournal"
	"github.com/forebay/forebay/system/testenv"
)

// Package compat tests that the converted states are right. These tests interrupt and refuse.

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// savedDisk returns a disk with some directories of a saved state.
func savedDisk(t testing.TB, release string, dirs ...string) *vfs.MemFS {
	t.Helper()
	file, err := os.Open("../compat/testdata/" + release + "/state.tar.gz")
	must(t, err)
	defer file.Close()

	unzipped, err := gzip.NewReader(file)
	must(t, err)

	fs := vfs.NewCrashableMem()
	archive := tar.NewReader(unzipped)
	for h, err := archive.Next(); err != io.EOF; h, err = archive.Next() {
		must(t, err)
		name := path.Join("/", h.Name)
		for _, dir := range dirs {
			if strings.HasPrefix(name, dir+"/") && h.Typeflag != tar.TypeDir {
				// Only zeros follow the first megabytes of a log.
				data, err := io.ReadAll(io.LimitReader(archive, 3<<20))
				must(t, err)
				put(t, fs, name, data)
			}
		}
	}
	return fs
}

func put(t testing.TB, fs vfs.FS, name string, data []byte) {
	t.Helper()
	must(t, fs.MkdirAll(path.Dir(name), 0o700))
	f, err := fs.Create(name, vfs.WriteCategoryUnspecified)
	must(t, err)
	_, err = f.Write(data)
	must(t, err)
	must(t, f.Sync())
	must(t, f.Close())

	for dir := name; dir != "/"; {
		dir = path.Dir(dir)
		must(t, disk.SyncDir(fs, dir))
	}
}

// checksums describes all that is below dir.
func checksums(t testing.TB, fs vfs.FS, dir string) map[string]uint32 {
	t.Helper()
	names, err := fs.List(dir)
	must(t, err)

	all := map[string]uint32{}
	for _, name := range names {
		name = path.Join(dir, name)
		info, err := fs.Stat(name)
		must(t, err)

		if info.IsDir() {
			all[name] = 0
			maps.Copy(all, checksums(t, fs, name))
			continue
		}

		data, err := readStart(fs, name, int(info.Size()))
		must(t, err)
		all[name] = crc32.Checksum(data, castagnoli)
	}
	return all
}

// withCrashes calls run with fs, and check with what a kill or a power loss would have left before
// each change of a directory and each sync.
func withCrashes(fs *vfs.MemFS, run func(vfs.FS), check func(what string, crashed vfs.FS)) {
	var mu sync.Mutex
	run(errorfs.Wrap(fs, errorfs.InjectorFunc(func(op errorfs.Op) error {
		switch op.Kind {
		case errorfs.OpCreate, errorfs.OpRename, errorfs.OpRemove, errorfs.OpRemoveAll, errorfs.OpFileSync:
		default:
			return nil
		}
		if strings.Contains(op.Path, "scratch") { // The next start discards it unseen.
			return nil
		}

		mu.Lock()
		defer mu.Unlock()
		for _, kept := range []int{0, 100} {
			crashed := fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: kept, RNG: rand.New(rand.NewPCG(1, 1))})
			what := fmt.Sprintf("before operation %d on %s, with %d%% of the unsynced data", op.Kind, op.Path, kept)
			check(what, crashed)
		}
		return nil
	})))
}

type hostWithDisk struct {
	host.Host
	fs vfs.FS
}

func (h hostWithDisk) FileSystem() host.FileSystem { return h.fs }

func masterOn(fs vfs.FS, accept bool) Master {
	return Master{
		Host: hostWithDisk{host.NewReal(), fs}, JournalDir: "/journal", MetadataDir: "/metadata",
		Log: slog.New(slog.DiscardHandler), Accept: accept,
	}
}

// history returns the snapshot's records and the entries of a master.
func history(m Master) ([]byte, error) {
	stopped, err := raftjournal.OpenStopped(m.Host, m.JournalDir, m.Log)
	if err != nil {
		return nil, err
	}
	defer stopped.Close()

	dir, index := stopped.Snapshot()
	s, err := openState(disk.Of(m.Host), dir, true)
	if err != nil {
		return nil, err
	}
	defer s.db.Close()

	all := fmt.Append(nil, index)
	err = s.each(func(key, value []byte) error {
		all = appendBytes(appendBytes(all, key), value)
		return nil
	})
	if err != nil {
		return nil, err
	}

	err = stopped.Entries(func(e journal.Entry) error {
		all = appendBytes(fmt.Append(all, e.Index), e.Data)
		return nil
	})
	return all, err
}

func TestMasterSurvivesCrashes(t *testing.T) { testenv.Virtual(t, testMasterSurvivesCrashes) }

func testMasterSurvivesCrashes(t *testing.T) {
	if testing.Short() {
		t.Skip("it takes seconds")
	}

	saved := savedDisk(t, "format-0", "/journal", "/metadata")
	whole := masterOn(saved.CrashClone(vfs.CrashCloneCfg{}), true)
	_, err := whole.Convert()
	must(t, err)
	want, err := history(whole)
	must(t, err)

	withCrashes(saved, func(fs vfs.FS) {
		_, err := masterOn(fs, true).Convert()
		must(t, err)
	}, func(what string, crashed vfs.FS) {
		m := masterOn(crashed, true)
		_, err := m.Convert()
		got, readErr := history(m)
		_, storeErr := crashed.Stat("/metadata/000001")
		if err != nil || readErr != nil || !bytes.Equal(got, want) || storeErr == nil {
			t.Errorf("%s: conversion: %v; reading: %v; same history: %v; old inode store is left: %v",
				what, err, readErr, bytes.Equal(got, want), storeErr == nil)
		}
	})
}

func TestTierSurvivesCrashes(t *testing.T) {
	const dir = "/worker/ssd"
	saved := savedDisk(t, "format-0", dir)
	whole := saved.CrashClone(vfs.CrashCloneCfg{})
	must(t, ConvertTier(whole, dir))
	want := checksums(t, whole, dir)

	withCrashes(saved, func(fs vfs.FS) { must(t, ConvertTier(fs, dir)) }, func(what string, crashed vfs.FS) {
		err := ConvertTier(crashed, dir)
		got := checksums(t, crashed, dir)
		delete(got, dir+"/segments/000000000002-d6745e68.pack") // Without its index, the block store removes it.
		if err != nil || !maps.Equal(got, want) {
			t.Errorf("%s: %v; the tier has %v, want %v", what, err, got, want)
		}
	})
}

func TestFormat1IsLeftAlone(t *testing.T) { testenv.Virtual(t, testFormat1IsLeftAlone) }

func testFormat1IsLeftAlone(t *testing.T) {
	fs := savedDisk(t, "0.1.0", "/journal", "/metadata", "/worker")
	want := checksums(t, fs, "/")
	want["/worker/ssd/FORMAT-1"] = 0

	_, err := masterOn(fs, true).Convert()
	must(t, err)
	must(t, ConvertTier(fs, "/worker/ssd"))
	if got := checksums(t, fs, "/"); !maps.Equal(got, want) {
		t.Errorf("the disk has %v, want %v", got, want)
	}
}

func TestRefusalChangesNothing(t *testing.T) { testenv.Virtual(t, testRefusalChangesNothing) }

func testRefusalChangesNothing(t *testing.T) {
	fs := savedDisk(t, "format-0", "/journal", "/metadata", "/worker")
	put(t, fs, "/worker/ssd/0f/000000000000000f-0000000000000001.meta", []byte("Forebay4"))
	want := checksums(t, fs, "/")

	_, masterErr := masterOn(fs, false).Convert()
	for text, err := range map[string]error{"/scratch/hard": masterErr, "Forebay4": ConvertTier(fs, "/worker/ssd")} {
		if !dfs.IsKind(err, dfs.UnsupportedFeature) || !strings.Contains(err.Error(), text) {
			t.Errorf("got %v, want a refusal that names %s", err, text)
		}
	}

	if got := checksums(t, fs, "/"); !maps.Equal(got, want) {
		t.Errorf("the disk has %v, want %v", got, want)
	}
}

func TestReadCacheRecord(t *testing.T) {
	hash := strings.Repeat("a", 64)
	for text, want := range map[string]CacheRecord{
		`{"store": "s3://b", "accessId": "key k, shared, group=g, file_mode=640", "principals": {"s3://b": "key k"}}`: {
			Options: "[group=g file_mode=640]", Principal: "key k", Shared: true,
		},
		`{"store": "/d", "accessId": "` + hash + `1:2", "principals": {"/d": "` + hash + `1:2"}}`: {
			Options: "[]", Principal: hash + "1:2", StoreID: "1:2",
		},
		`{"store": "s3://b", "options": "[]"}`: {},
	} {
		if got, isFormat0 := ReadCacheRecord([]byte(text)); got != want || isFormat0 != (want != CacheRecord{}) {
			t.Errorf("%s: got %+v, %v, want %+v", text, got, isFormat0, want)
		}
	}
}

func FuzzTierFiles(f *testing.F) {
	fs := savedDisk(f, "format-0", "/worker")
	for name := range checksums(f, fs, "/worker") {
		if data, err := readStart(fs, name, 2048); err == nil {
			f.Add(data)
		}
	}

	f.Fuzz(func(t *testing.T, data []byte) {
		fs := vfs.NewMem()
		put(t, fs, "/00/0000000000000020-00000001.meta", data)
		put(t, fs, "/segments/000000000002-d6745e68.index", data)
		put(t, fs, "/segments/000000000002-d6745e68.pack", data)
		if err := ConvertTier(fs, "/"); !dfs.IsKind(err, dfs.UnsupportedFeature) {
			must(t, err)
		}
	})
}
