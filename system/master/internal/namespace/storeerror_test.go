package namespace

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/journal"
	"github.com/forebay/forebay/system/journal/memjournal"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/mounttable"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
)

// failingStore fails reads while broken is set, and Apply while full is set.
type failingStore struct {
	inodestore.Store
	broken, full bool
	unreadable   string // the name of a single entry whose reads fail
}

var errBroken = errors.New("the disk is broken")

func (s *failingStore) Child(p dfs.InodeID, name string) (*inodestore.Inode, error) {
	if s.broken || (s.unreadable != "" && name == s.unreadable) {
		return nil, errBroken
	}
	return s.Store.Child(p, name)
}

func (s *failingStore) List(p dfs.InodeID, after string, yield func(*inodestore.Inode) bool) error {
	if s.broken {
		return errBroken
	}
	return s.Store.List(p, after, yield)
}

func (s *failingStore) Record(table inodestore.Table, key []byte) ([]byte, error) {
	if s.broken {
		return nil, errBroken
	}
	return s.Store.Record(table, key)
}

func (s *failingStore) Records(table inodestore.Table, prefix, from []byte, yield func(k, v []byte) bool) error {
	if s.broken {
		return errBroken
	}
	return s.Store.Records(table, prefix, from, yield)
}

func (s *failingStore) Apply(index uint64, fill func(inodestore.Batch)) error {
	if s.full {
		return errBroken
	}
	return s.Store.Apply(index, fill)
}

func newFailing(t *testing.T) (*leader, *failingStore) {
	t.Helper()
	h := host.NewReal()
	store, err := inodestore.OpenHeap(h, "")
	if err != nil {
		t.Fatal(err)
	}

	s := &failingStore{Store: store}
	m, err := NewStateMachine(h, s)
	if err != nil {
		t.Fatal(err)
	}

	l := &leader{h: h, tee: &tee{StateMachine: m}}
	l.e, err = NewEvaluator(h, m, memjournal.Open(h, l.tee), nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(l.e.Close)

	if err := l.e.Bootstrap(background, "root", "root", "m1", "a:1"); err != nil {
		t.Fatal(err)
	}
	return l, s
}

// TestQueueWithUnreadableEntry checks that PersistQueue fails if a queued file or its directory
// cannot be read. A short page would look like the end of the queue, and an unmount could then drop
// unpersisted files.
func TestQueueWithUnreadableEntry(t *testing.T) { testenv.Virtual(t, testQueueWithUnreadableEntry) }

func testQueueWithUnreadableEntry(t *testing.T) {
	l, s := newFailing(t)
	l.mount(t, "/m", false)
	l.mkdir(t, "/m/dir")

	for _, p := range []dfs.Path{"/m/first", "/m/dir/second", "/m/third"} {
		l.complete(t, asRoot, l.create(t, asRoot, p, dfs.WriteAsyncThrough))
	}

	for _, name := range []string{"first", "second", "third", "dir"} {
		s.unreadable = name
		if queue, err := l.tee.PersistQueue(0, 5); !errors.Is(err, errBroken) {
			t.Errorf("%s cannot be read: %d files, %v", name, len(queue), err)
		}
	}

	s.unreadable = "third"
	if queue, err := l.tee.PersistQueue(0, 2); err != nil || len(queue) != 2 {
		t.Errorf("the page before the entry: %d files, %v", len(queue), err)
	}

	s.unreadable = ""
	if queue, err := l.tee.PersistQueue(0, 5); err != nil || len(queue) != 3 {
		t.Errorf("after the repair: %d files, %v", len(queue), err)
	}
}

// TestBrokenDisk checks that every operation returns a read error of the inode store instead of
// treating the entry as absent, which could make a create hide an existing file.
func TestBrokenDisk(t *testing.T) { testenv.Virtual(t, testBrokenDisk) }

func testBrokenDisk(t *testing.T) {
	l, s := newFailing(t)
	l.mount(t, "/m", false)
	l.mkdir(t, "/d")
	session := l.session(t, 1)
	n := l.create(t, asRoot, "/m/open", dfs.WriteAsyncThrough)
	waits := l.complete(t, asRoot, l.create(t, asRoot, "/m/waits", dfs.WriteAsyncThrough))
	if err := l.e.AwaitApplied(background); err != nil {
		t.Fatal(err)
	}

	for attempts := 0; !l.e.idleNow() && attempts < 1000; attempts++ {
		_ = l.h.Sleep(background, time.Millisecond)
	}

	l.e.mu.Lock()
	*l.e.view.absent = *newNameCache()
	l.e.mu.Unlock()

	before := dump(t, l.tee.StateMachine)
	s.broken = true
	complete := &proto.CompleteFile{Inode: uint64(n.ID), Version: 1}
	for name, op := range map[string]func() error{
		"mkdir": func() error {
			_, err := l.e.MakeDirectory(background, asRoot, "/x", &proto.MakeDirectory{}, false)
			return err
		},
		"create": func() error {
			_, err := l.e.Create(background, asRoot, "/m/waits", &proto.CreateFile{})
			return err
		},
		"rename": func() error {
			_, err := l.e.Rename(background, asRoot, "/d", "/e", &proto.Rename{}, nil)
			return err
		},
		"remove": func() error { _, err := l.e.Remove(background, asRoot, "/d", &proto.Remove{}, nil); return err },
		"set": func() error {
			_, err := l.e.SetAttribute(background, asRoot, "/d", &proto.SetAttribute{}, nil)
			return err
		},
		"complete": func() error { _, err := l.e.Complete(background, asRoot, complete, nil); return err },
		"abandon": func() error {
			_, err := l.e.Abandon(background, asRoot, &proto.AbandonFile{Inode: complete.Inode, Version: 1})
			return err
		},
		"mount":   func() error { _, err := l.e.Mount(background, asRoot, mounttable.Mount{Path: "/d"}); return err },
		"unmount": func() error { _, err := l.e.Unmount(background, asRoot, "/m"); return err },
		"persist": func() error { _, err := l.e.RequestPersist(background, asRoot, "/m/waits"); return err },
		"persisted": func() error {
			return l.e.SetPersisted(background, nil, "/m/waits", waits.ID, 1, ufs.Entry{Fingerprint: "f"})
		},
		"sync": func() error {
			_, err := l.e.SyncChildren(background, nil, "/m", []SyncEntry{{Entry: ufs.Entry{Name: "n"}}}, true, nil)
			return err
		},
		"close": func() error { return l.e.CloseSession(background, session) },
		"check mkdir": func() error {
			_, err := l.e.CheckMakeDirectory(asRoot, "/x", &proto.MakeDirectory{})
			return err
		},
		"check rename": func() error { _, err := l.e.CheckRename(asRoot, "/d", "/e", false); return err },
		"check remove": func() error { _, err := l.e.CheckRemove(asRoot, "/d", &proto.Remove{}); return err },
		"check set": func() error {
			_, err := l.e.CheckSetAttribute(asRoot, "/d", &proto.SetAttribute{})
			return err
		},
		"path":              func() error { _, _, err := l.tee.PathOf(n.ID); return err },
		"queue":             func() error { _, err := l.tee.PersistQueue(0, 5); return err },
		"peek":              func() error { _, _, _, err := l.tee.Peek("/d"); return err },
		"new state machine": func() error { _, err := NewStateMachine(l.h, s); return err },
		"new evaluator":     func() error { _, err := NewEvaluator(l.h, l.tee.StateMachine, nil, nil); return err },
	} {
		if err := op(); !errors.Is(err, errBroken) {
			t.Errorf("%s: %v", name, err)
		}
	}

	if l.tee.Address("m1") != "" {
		t.Error("Address returned a value although the store cannot be read")
	}

	s.broken = false
	if after := dump(t, l.tee.StateMachine); after != before {
		t.Errorf("the state changed: %s", firstDifference(after, before))
	}

	l.complete(t, asRoot, n)
	checkRecords(t, l.tee.StateMachine)
}

// TestApplyPanicsOnWriteError checks that a replica that cannot write an entry's effects panics
// with advice for the operator.
func TestApplyPanicsOnWriteError(t *testing.T) { testenv.Virtual(t, testApplyPanicsOnWriteError) }

func testApplyPanicsOnWriteError(t *testing.T) {
	l, s := newFailing(t)
	l.e.Close()
	s.full = true
	defer func() {
		if text := fmt.Sprint(recover()); !strings.Contains(text, "the disk is broken") ||
			!strings.Contains(text, "repair its disk") {
			t.Errorf("panic message is %q", text)
		}
	}()

	l.tee.StateMachine.Apply([]journal.Entry{
		{Index: 1000, Data: appendEntry(nil, entryHeader{epoch: 5, sequence: 1}, nil)},
	})
	t.Error("Apply did not panic")
}

// TestDamagedRecords checks that malformed records cause errors.
func TestDamagedRecords(t *testing.T) { testenv.Virtual(t, testDamagedRecords) }

func testDamagedRecords(t *testing.T) {
	for name, put := range map[string]func(b inodestore.Batch){
		"mount":   func(b inodestore.Batch) { b.PutRecord(inodestore.TableMount, idKey(5), []byte("{")) },
		"results": func(b inodestore.Batch) { b.PutRecord(inodestore.TableSession, resultsKey(5, 1), []byte{0xff}) },
	} {
		m := newTestStateMachine(t, host.NewReal())
		if err := m.store.Apply(1, put); err != nil {
			t.Fatal(err)
		}
		if _, err := NewStateMachine(m.h, m.store); err == nil {
			t.Errorf("%s: opened", name)
		}
	}

	m := newTestStateMachine(t, host.NewReal())
	if err := m.store.Apply(1, func(b inodestore.Batch) {
		b.PutRecord(inodestore.TableOpenWrite, idKey(7), []byte{})
		b.PutRecord(inodestore.TableLocation, idKey(8), []byte{})
	}); err != nil {
		t.Fatal(err)
	}

	for id := dfs.InodeID(7); id <= 8; id++ {
		if _, _, err := m.PathOf(id); !dfs.IsKind(err, dfs.Corrupted) {
			t.Errorf("inode %d: %v", id, err)
		}
	}
}

// TestTruncatedEntries checks that a prefix of an entry decodes only if it ends at an effect
// boundary.
func TestTruncatedEntries(t *testing.T) {
	n := &inodestore.Inode{ID: 5, Parent: 1, Name: "name", Owner: "o", Length: 7, BlockSize: 1 << 20}
	effects := []effect{{kind: effectPutInode, inode: n}, {kind: effectDeleteInode, parent: 3, name: "x"},
		{kind: effectPutRecord, table: 'l', key: []byte("key"), value: []byte("value")},
		{kind: effectDeleteRecord, table: 'l', key: []byte("key")},
		{kind: effectResults, results: &sessionResults{session: 9, ackedBelow: 4, results: []result{{5, 6, 7, 8}}}}}
	whole := appendEntry(nil, entryHeader{1, 2, 3}, effects)
	ends := map[int]int{} // number of effects by the offset at which they end
	for i := range len(effects) + 1 {
		ends[len(appendEntry(nil, entryHeader{1, 2, 3}, effects[:i]))] = i
	}

	for cut := range len(whole) + 1 {
		_, got, err := decodeEntry(nil, whole[:cut])
		want, boundary := ends[cut]
		if boundary != (err == nil) || (boundary && len(got) != want) {
			t.Errorf("%d of %d bytes: %d effects, %v", cut, len(whole), len(got), err)
		}
		if err != nil && !dfs.IsKind(err, dfs.Corrupted) {
			t.Errorf("%d bytes: %v, want Corrupted", cut, err)
		}
	}

	for name, b := range map[string][]byte{
		"an unknown effect": append(whole[:len(whole):len(whole)], 99), "a newer format": {entryFormat + 1},
	} {
		if _, _, err := decodeEntry(nil, b); err == nil {
			t.Errorf("%s was decoded without error", name)
		}
	}
}
