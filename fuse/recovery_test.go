package fuse

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/fuse/internal/content"
	"github.com/forebay/forebay/fuse/internal/recovery"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
)

// TestRestored simulates daemon crashes at exact points that killing a process would rarely hit.
// Each case begins with an open file f that holds the unflushed text "unsent".
func TestRestored(t *testing.T) {
	for name, test := range map[string]func(*testing.T, *testFS, *fuse.CreateOut){
		"numbers": numbersAreNew, "released": diedInRelease, "copy gone": copyIsGone, "copy used again": copyIsAnothers,
		"appended once": diedAfterFlush, "forgotten": nothingStays,
	} {
		testenv.RunVirtual(t, name, func(t *testing.T) {
			f := isolated(t, cluster(t))
			file := f.create(t, "f", syscall.O_RDWR)
			wantStatus(t, fuse.OK, f.write(file.Fh, 0, "unsent"))
			test(t, f, file)
		})
	}
}

// numbersAreNew checks that node and handle IDs are not reused after a crash.
func numbersAreNew(t *testing.T, f *testFS, file *fuse.CreateOut) {
	for i := range 3 {
		f.Release(nil, &fuse.ReleaseIn{Fh: file.Fh})
		f.Forget(file.NodeId, 1)
		f = f.restarted(t, f.Recovery.Snapshot())
		next := f.create(t, fmt.Sprint(i), 0)
		if next.NodeId <= file.NodeId || next.Fh <= file.Fh {
			t.Errorf("node %d and handle %d follow %d and %d", next.NodeId, next.Fh, file.NodeId, file.Fh)
		}
		file = next
	}
}

// diedInRelease checks that a file is flushed if the daemon died while releasing its last handle.
func diedInRelease(t *testing.T, f *testFS, file *fuse.CreateOut) {
	f.Handles.Remove(file.Fh)
	f = f.restarted(t, f.Recovery.Snapshot())
	f.checkCluster(t, "f", "unsent")
	f.checkIdle(t)
}

// copyIsGone checks that a writer gets EIO, after every crash, if its staging file was removed.
func copyIsGone(t *testing.T, f *testFS, file *fuse.CreateOut) {
	copies, err := filepath.Glob(f.Files.Staging.Path + "/[a-z]*")
	ok(t, err, os.Remove(copies[0]))
	for range 2 {
		f = f.restarted(t, f.Recovery.Snapshot())
		_, read := f.read(file.Fh)
		wantStatus(t, fuse.EIO, read, f.write(file.Fh, 0, "x"), f.fsync(file.Fh))
	}
	f.Release(nil, &fuse.ReleaseIn{Fh: file.Fh})
	f.checkCluster(t, "f", "")
	f.checkIdle(t)
}

// copyIsAnothers checks that an outdated recovery record of a closed file cannot take back a
// staging file that has since been reused for another file.
func copyIsAnothers(t *testing.T, f *testFS, file *fuse.CreateOut) {
	f.Files.OnSave = func(info content.Info, save func()) {
		if info.Node.ID != file.NodeId {
			save()
		}
	}

	f.Release(nil, &fuse.ReleaseIn{Fh: file.Fh})
	other := f.create(t, "other", syscall.O_RDWR)
	wantStatus(t, fuse.OK, f.write(other.Fh, 0, "secret"))
	if copies, _ := filepath.Glob(f.Files.Staging.Path + "/*.staged"); len(copies) != 1 {
		t.Fatalf("the file was not used again: %v", copies)
	}

	f = f.restarted(t, f.Recovery.Snapshot())
	f.checkCluster(t, "f", "unsent")
	f.checkRead(t, other.Fh, "secret")
}

// diedAfterFlush checks that an append is not repeated if the daemon died between a flush and
// saving its outcome, whether or not another client wrote since.
func diedAfterFlush(t *testing.T, f *testFS, file *fuse.CreateOut) {
	wantStatus(t, fuse.OK, f.fsync(file.Fh))
	want := "unsent"
	for _, other := range []string{"", " theirs"} {
		_, status := f.Write(nil, &fuse.WriteIn{Fh: file.Fh, Flags: syscall.O_APPEND}, []byte(" more"))
		var first []byte
		f.Files.OnSave = func(info content.Info, save func()) {
			save()
			if first == nil && info.Flushing {
				first = f.Recovery.Snapshot()
			}
		}

		wantStatus(t, fuse.OK, status, f.fsync(file.Fh))
		want += " more" + other
		if other != "" {
			ok(t, f.c.WriteFile(t.Context(), string(f.Root.Join("f")), []byte(want)))
		}

		f = f.restarted(t, first)
		wantStatus(t, fuse.OK, f.fsync(file.Fh))
		f.checkCluster(t, "f", want)
	}
}

// nothingStays checks that no recovery records remain after the kernel has forgotten all nodes.
func nothingStays(t *testing.T, f *testFS, file *fuse.CreateOut) {
	root, dir := fuse.InHeader{NodeId: rootNode}, &fuse.EntryOut{}
	wantStatus(t, fuse.OK, f.Mkdir(nil, &fuse.MkdirIn{InHeader: root, Mode: 0o755}, "d", dir), f.Rmdir(nil, &root, "d"))
	f = f.restarted(t, f.Recovery.Snapshot())
	wantStatus(t, fuse.OK, f.getAttr(dir.NodeId, &fuse.AttrOut{}))
	f.Release(nil, &fuse.ReleaseIn{Fh: file.Fh})
	f.Forget(file.NodeId, 1)
	f.Forget(dir.NodeId, 1)
	f.checkIdle(t)
	if found, err := recovery.New(f.Recovery.Snapshot()).Recover(); err != nil || !found.Empty() {
		t.Errorf("want nothing: %v, %v", found, err)
	}
}

// TestRestartKeepsCluster checks that a restarted daemon accepts only the cluster ID that the
// previous daemon recorded, and refuses to resume the mount against a different cluster.
func TestRestartKeepsCluster(t *testing.T) { testenv.Virtual(t, testRestartKeepsCluster) }

func testRestartKeepsCluster(t *testing.T) {
	c := cluster(t)
	f := isolated(t, c)
	fresh, err := hostclient.On(host.NewReal(), client.Config{Masters: []string{"127.0.0.1:1"}})
	ok(t, err)
	defer fresh.Close()

	o := f.m.options
	o.recoveryMemory = f.Recovery.Snapshot()
	newMounted(fresh, o)
	if got, want := fuseclient.For(fresh).ClusterPin().Cluster().ID,
		fuseclient.For(c).ClusterPin().Cluster().ID; got != want || want == 0 {
		t.Errorf("the restarted daemon is bound to cluster %v, want %v", got, want)
	}

	o.recoveryMemory = f.Recovery.Snapshot()
	other := f.Recovery.Cluster()
	other.ID += 2
	recovery.New(o.recoveryMemory).SetCluster(other)
	if _, err := newMounted(c, o).state.Recover(); !errors.Is(err, recovery.ErrInvalid) {
		t.Errorf("resuming another cluster's mount: %v", err)
	}
}

// TestGapsSurviveRestart checks that a restarted daemon knows which ranges its staging copy lacks.
func TestGapsSurviveRestart(t *testing.T) { testenv.Virtual(t, testGapsSurviveRestart) }

func testGapsSurviveRestart(t *testing.T) {
	f := unmounted(t, cluster(t))
	want := randomBytes(7, 9*mib)
	ok(t, f.c.WriteFile(t.Context(), "/large", want))
	file := f.create(t, "large", syscall.O_RDWR)
	wantStatus(t, fuse.OK, f.write(file.Fh, 10, "patch"), f.write(file.Fh, 11*mib, "end"))
	copy(want[10:], "patch")
	f = f.restarted(t, f.Recovery.Snapshot())
	f.checkRead(t, file.Fh, string(want[:100]))
	f.Release(nil, &fuse.ReleaseIn{Fh: file.Fh})
	want = slices.Concat(want, make([]byte, 2*mib), []byte("end"))
	if got, err := f.c.ReadFile(t.Context(), "/large"); !bytes.Equal(got, want) {
		t.Errorf("the cluster has %d wrong bytes: %v", len(got), err)
	}
	f.checkIdle(t)
}

// Lookups never expire, and a locked file outlasts a crash of the daemon.
func TestSnapshotAfterRestart(t *testing.T) { testenv.Virtual(t, testSnapshotAfterRestart) }

func testSnapshotAfterRestart(t *testing.T) {
	c, _ := snapshotCluster(t)
	f := testFSOf(assemble(t, c, Options{Profile: General, Root: snapshotV1 + "/dir"}))
	wantStatus(t, fuse.OK, f.getAttr(rootNode, &fuse.AttrOut{}))

	var entry fuse.EntryOut
	for _, name := range []string{"missing", "a"} {
		wantStatus(t, fuse.OK, f.Lookup(nil, &fuse.InHeader{NodeId: rootNode}, name, &entry))
		if entry.EntryTimeout() < 365*24*time.Hour {
			t.Errorf("%s expires after %v", name, entry.EntryTimeout())
		}
	}

	f = f.restarted(t, f.m.state.Snapshot())
	opened, status := f.openNode(entry.NodeId)
	wantStatus(t, fuse.OK, status, f.SetLk(nil, &fuse.LkIn{Fh: opened.Fh, Lk: fuse.FileLock{Typ: syscall.F_RDLCK}}))

	f = f.restarted(t, f.m.state.Snapshot())
	f.checkRead(t, opened.Fh, "old")
	write := &fuse.OpenIn{InHeader: fuse.InHeader{NodeId: entry.NodeId}, Flags: syscall.O_RDWR}
	wantStatus(t, fuse.EROFS, f.Open(nil, write, opened))
}
