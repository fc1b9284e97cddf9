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
	"github.com/forebay/forebay/system/ufs"
)

// later is a host whose clock is ahead.
type later struct {
	host.Host
	ahead time.Duration
}

func (h *later) Now() time.Time { return h.Host.Now().Add(h.ahead) }

// accessBed is a leader with one mount, under a clock that the test moves.
type accessBed struct {
	*leader
	t *testing.T
	h *later
}

func newAccessBed(t *testing.T) *accessBed {
	h := &later{Host: host.NewReal()}
	b := &accessBed{leader: &leader{h: h, tee: &tee{StateMachine: newMachine(t, h)}}, t: t, h: h}
	b.lead()
	b.mount(t, "/m", false)
	return b
}

// lead begins another leadership.
func (b *accessBed) lead() {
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

// file writes a file.
func (b *accessBed) file(p dfs.Path) *inodestore.Inode {
	b.t.Helper()
	b.end(b.t, asRoot, b.begin(b.t, asRoot, p, dfs.WriteCacheThrough))
	return b.look(p)
}

func (b *accessBed) look(p dfs.Path) *inodestore.Inode {
	b.t.Helper()
	n, _, _, err := b.tee.Peek(p)
	if err != nil || n == nil {
		b.t.Fatal(p, err)
	}
	return n
}

// read notes that files were read, and tells whether that was logged.
func (b *accessBed) read(lost []uint64, files ...*inodestore.Inode) bool {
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

// unread wants a file to count as unread for about so long: an hour less, or some more.
func (b *accessBed) unread(what string, p dfs.Path, want time.Duration) {
	b.t.Helper()
	err := b.tee.View(func(r inodestore.Reader) error {
		at, err := LastAccess(r, b.look(p), b.tee.Mounts().At("/m").ID)
		if got := b.h.Now().Sub(at); err == nil && (got < want-time.Hour || got > want+time.Hour) {
			b.t.Errorf("%s: %s counts as unread for %v, want %v", what, p, got, want)
		}
		return err
	})
	if err != nil {
		b.t.Fatal(err)
	}
}

const day = 24 * time.Hour

// TestAccess is the life of two files, of which one is read.
func TestAccess(t *testing.T) {
	b := newAccessBed(t)
	a, idle := b.file("/m/a"), b.file("/m/idle")
	if b.read(nil, a) {
		t.Error("a reading of a new file was logged")
	}
	b.h.ahead = 3 * day
	b.unread("before it is read", "/m/a", 3*day)
	if !b.read(nil, a) || b.read(nil, a) {
		t.Error("want one record for two readings")
	}
	b.h.ahead += access.RecordAfter - time.Hour
	if b.read(nil, a) {
		t.Error("a reading was logged although another one was known")
	}
	b.unread("in use", "/m/a", access.RecordAfter-time.Hour)
	b.h.ahead += 2 * time.Hour
	if !b.read(nil, a) {
		t.Error("a later reading was not logged")
	}
	b.unread("in use", "/m/a", 0)
	b.unread("not in use", "/m/idle", b.h.ahead)
	b.lead()
	b.unread("with another leader", "/m/idle", b.h.ahead)
	b.read([]uint64{12345, uint64(b.tee.Mounts().At("/m").ID)})
	b.unread("after notes were lost", "/m/idle", 0)

	b.h.ahead += 3 * day
	out, err := b.e.Rename(background, asRoot, "/m/a", "/m/b", &proto.Rename{}, nil)
	done(t, out, err)
	b.unread("renamed", "/m/b", 3*day)
	if b.read(nil, a) {
		t.Error("a note of its old name was logged")
	}
	if !b.read(nil, b.look("/m/b")) {
		t.Error("a note of its new name was not logged")
	}
	out, err = b.e.Remove(background, asRoot, "/m/b", &proto.Remove{}, nil)
	done(t, out, err)
	if b.read(nil, a, idle) == false || b.read(nil, a) {
		t.Error("want a record of the file that is there alone")
	}
	checkRecords(t, b.tee.StateMachine)
	if at, err := accessRecord(b.tee.store.Record, uint64(a.ID)); !at.IsZero() || err != nil {
		t.Errorf("a file that is gone was read at %v, %v", at, err)
	}
}

// TestNothingIsColdAtFirst: before accesses were recorded, before a store was mounted, and between
// a backup and now everything may have been read.
func TestNothingIsColdAtFirst(t *testing.T) {
	b := newAccessBed(t)
	old := b.h.Now().Add(-1000 * day).UnixNano()
	set := func(p dfs.Path) {
		b.file(p)
		out, err := b.e.SetAttribute(background, asRoot, p, &proto.SetAttribute{ModTime: &old}, nil)
		done(t, out, err)
	}
	set("/m/a")
	b.unread("unpacked just now", "/m/a", 0)
	b.h.ahead = 2 * day
	b.unread("unpacked two days ago", "/m/a", 2*day)

	// The state of a cluster that knew nothing of accesses.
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
	b.unread("without records", "/m/a", 1002*day)
	b.lead()
	b.unread("after an upgrade", "/m/a", 0)
	b.h.ahead += 2 * day
	b.lead()
	b.unread("two days after an upgrade", "/m/a", 2*day)
	b.mount(t, "/late", false)
	late := b.tee.Mounts().At("/late").ID
	if at, err := lastAccess(b.tee.store.Record, &inodestore.Inode{ID: 1 << 40},
		late); b.h.Now().Sub(at) > time.Hour || err != nil {
		t.Errorf("files of a new mount count as read at %v, %v", at, err)
	}
	if err := b.e.Renumber(background); err != nil {
		t.Fatal(err)
	}
	b.unread("after a restore", "/m/a", 0)
}

// TestFoundFilesAreInUse: what the store has anew, such as a directory that was renamed there, does
// not count as unread since its modification time. While the mount itself is new no record is made
// for it.
func TestFoundFilesAreInUse(t *testing.T) {
	b := newAccessBed(t)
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
		t.Error("a record was made for a file of a new mount")
	}
	b.h.ahead = 100 * day
	b.unread("nobody reads it", "/m/first", 100*day)
	sync("moved", 1)
	b.unread("found", "/m/moved", 0)
	sync("first", 2)
	b.unread("changed in the store", "/m/first", 0)
}
