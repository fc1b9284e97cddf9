package namespace

import (
	"fmt"
	"testing"
	"time"

	"github.com/forebay/forebay/system/access"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/journal/memjournal"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
)

// shiftedHost is a host whose clock runs ahead by an offset.
type shiftedHost struct {
	host.Host
	ahead time.Duration
}

func (h *shiftedHost) Now() time.Time { return h.Host.Now().Add(h.ahead) }

// accessFixture is a leader with one under-store mount and a clock that the test advances.
type accessFixture struct {
	*leader
	t *testing.T
	h *shiftedHost
}

func newAccessFixture(t *testing.T) *accessFixture {
	h := &shiftedHost{Host: host.NewReal()}
	b := &accessFixture{leader: &leader{h: h, tee: &tee{StateMachine: newTestStateMachine(t, h)}}, t: t, h: h}
	b.lead()
	b.mount(t, "/m", false)
	return b
}

// lead starts a new leadership epoch.
func (b *accessFixture) lead() {
	b.t.Helper()
	if b.e != nil {
		b.e.Close()
	}

	e, err := NewEvaluator(b.h, b.tee.StateMachine, memjournal.Open(b.h, b.tee), nil)
	if err == nil {
		err = e.Bootstrap(background, "root", "root", "m1", "a:1")
	}
	if err != nil {
		b.t.Fatal(err)
	}

	b.e = e
	b.t.Cleanup(e.Close)
}

// file writes a file and returns its inode.
func (b *accessFixture) file(p dfs.Path) *inodestore.Inode {
	b.t.Helper()
	b.complete(b.t, asRoot, b.create(b.t, asRoot, p, dfs.WriteCacheThrough))
	return b.mustPeek(p)
}

func (b *accessFixture) mustPeek(p dfs.Path) *inodestore.Inode {
	b.t.Helper()
	n, _, _, err := b.tee.Peek(p)
	if err != nil || n == nil {
		b.t.Fatal(p, err)
	}
	return n
}

// read reports accesses to files, and returns whether that produced a journal entry.
func (b *accessFixture) read(lost []uint64, files ...*inodestore.Inode) bool {
	b.t.Helper()
	mount := uint64(b.tee.Mounts().At("/m").ID)
	var notes []*proto.FileAccess
	for _, n := range files {
		notes = append(notes, &proto.FileAccess{Inode: uint64(n.ID), MountId: mount, UfsPath: n.Name})
	}

	before := b.tee.AppliedIndex()
	proposal, err := b.e.NoteAccess(background, notes, lost)
	if err == nil {
		err = proposal.Wait(background)
	}
	if err != nil {
		b.t.Fatal(err)
	}
	return b.tee.AppliedIndex() > before
}

// wantIdle checks the time since the last access of the file at p, to within an hour.
func (b *accessFixture) wantIdle(what string, p dfs.Path, want time.Duration) {
	b.t.Helper()
	err := b.tee.View(func(r inodestore.Reader) error {
		at, err := LastAccess(r, b.mustPeek(p), b.tee.Mounts().At("/m").ID)
		if got := b.h.Now().Sub(at); err == nil && (got < want-time.Hour || got > want+time.Hour) {
			b.t.Errorf("%s: %s has been idle for %v, want %v", what, p, got, want)
		}
		return err
	})
	if err != nil {
		b.t.Fatal(err)
	}
}

const day = 24 * time.Hour

// TestAccess checks the recorded access times of a file that is read and a file that is not.
func TestAccess(t *testing.T) { testenv.Virtual(t, testAccess) }

func testAccess(t *testing.T) {
	b := newAccessFixture(t)
	a, idle := b.file("/m/a"), b.file("/m/idle")
	if b.read(nil, a) {
		t.Error("an access to a new file was logged")
	}

	b.h.ahead = 3 * day
	b.wantIdle("before the first read", "/m/a", 3*day)
	if !b.read(nil, a) || b.read(nil, a) {
		t.Error("want one record for two accesses")
	}

	b.h.ahead += access.RecordAfter - time.Hour
	if b.read(nil, a) {
		t.Error("an access was logged although a recent one was recorded")
	}

	b.wantIdle("in use", "/m/a", access.RecordAfter-time.Hour)
	b.h.ahead += 2 * time.Hour
	if !b.read(nil, a) {
		t.Error("an access after RecordAfter was not logged")
	}

	b.wantIdle("in use", "/m/a", 0)
	b.wantIdle("not in use", "/m/idle", b.h.ahead)
	b.lead()
	b.wantIdle("after a failover", "/m/idle", b.h.ahead)
	b.read([]uint64{12345, uint64(b.tee.Mounts().At("/m").ID)})
	b.wantIdle("after access reports were lost", "/m/idle", 0)

	b.h.ahead += 3 * day
	out, err := b.e.Rename(background, asRoot, "/m/a", "/m/b", &proto.Rename{}, nil)
	done(t, out, err)
	b.wantIdle("renamed", "/m/b", 3*day)
	if b.read(nil, a) {
		t.Error("an access under the old name was logged")
	}
	if !b.read(nil, b.mustPeek("/m/b")) {
		t.Error("an access under the new name was not logged")
	}

	out, err = b.e.Remove(background, asRoot, "/m/b", &proto.Remove{}, nil)
	done(t, out, err)
	if b.read(nil, a, idle) == false || b.read(nil, a) {
		t.Error("want a record only for the file that still exists")
	}

	checkRecords(t, b.tee.StateMachine)
	if at, err := accessRecord(b.tee.store.Record, uint64(a.ID)); !at.IsZero() || err != nil {
		t.Errorf("a removed file has access time %v, %v", at, err)
	}
}

// TestNothingIsColdAtFirst checks that files count as accessed during periods without access
// records: before recording began, before their store was mounted, and between a backup and its
// restore.
func TestNothingIsColdAtFirst(t *testing.T) { testenv.Virtual(t, testNothingIsColdAtFirst) }

func testNothingIsColdAtFirst(t *testing.T) {
	b := newAccessFixture(t)
	old := b.h.Now().Add(-1000 * day).UnixNano()
	set := func(p dfs.Path) {
		b.file(p)
		out, err := b.e.SetAttribute(background, asRoot, p, &proto.SetAttribute{ModTime: &old}, nil)
		done(t, out, err)
	}

	set("/m/a")
	b.wantIdle("just created with an old modification time", "/m/a", 0)
	b.h.ahead = 2 * day
	b.wantIdle("created two days ago", "/m/a", 2*day)

	// Delete all access records, as in a cluster that never recorded accesses.
	var keys [][]byte
	_ = b.tee.store.Records(inodestore.TableAccess, nil, nil, func(key, _ []byte) bool {
		keys = append(keys, append([]byte(nil), key...))
		return true
	})
	index := b.tee.AppliedIndex()
	if err := b.tee.store.Apply(index, func(batch inodestore.Batch) {
		for _, key := range keys {
			batch.DeleteRecord(inodestore.TableAccess, key)
		}
	}); err != nil || len(keys) < 3 {
		t.Fatal(len(keys), err)
	}

	b.wantIdle("without records", "/m/a", 1002*day)
	b.lead()
	b.wantIdle("after an upgrade", "/m/a", 0)
	b.h.ahead += 2 * day
	b.lead()
	b.wantIdle("two days after an upgrade", "/m/a", 2*day)
	b.mount(t, "/late", false)
	late := b.tee.Mounts().At("/late").ID
	if at, err := lastAccess(b.tee.store.Record, &inodestore.Inode{ID: 1 << 40},
		late); b.h.Now().Sub(at) > time.Hour || err != nil {
		t.Errorf("files of a new mount have access time %v, %v", at, err)
	}
	if err := b.e.Identify(background, dfs.Cluster{ID: 1, Generation: 1}); err != nil {
		t.Fatal(err)
	}
	if err := b.e.Identify(background, dfs.Cluster{ID: 1, Generation: 2}); err != nil {
		t.Fatal(err)
	}
	b.wantIdle("after a restore", "/m/a", 0)
}

// TestSyncedFilesCountAsAccessed checks that a file discovered by a sync counts as accessed at the
// time of the sync, not at its modification time. In a new mount this needs no per-file access
// record.
func TestSyncedFilesCountAsAccessed(t *testing.T) {
	testenv.Virtual(t, testSyncedFilesCountAsAccessed)
}

func testSyncedFilesCountAsAccessed(t *testing.T) {
	b := newAccessFixture(t)
	old := b.h.Now().Add(-1000 * day)
	sync := func(name string, size int64) {
		t.Helper()
		entry := SyncEntry{Entry: ufs.Entry{Name: name, Size: size, ModTime: old, Fingerprint: fmt.Sprint(size)}}
		if _, err := b.e.SyncChildren(background, nil, "/m", []SyncEntry{entry}, false, nil); err != nil {
			t.Fatal(err)
		}
	}

	records := func() (n int) {
		_ = b.tee.View(func(r inodestore.Reader) error {
			return r.Records(inodestore.TableAccess, nil, nil, func(_, _ []byte) bool { n++; return true })
		})
		return n
	}

	before := records()
	sync("first", 1)
	if records() != before {
		t.Error("an access record was created for a file of a new mount")
	}

	b.h.ahead = 100 * day
	b.wantIdle("never read", "/m/first", 100*day)
	sync("moved", 1)
	b.wantIdle("found", "/m/moved", 0)
	sync("first", 2)
	b.wantIdle("changed in the store", "/m/first", 0)
}
