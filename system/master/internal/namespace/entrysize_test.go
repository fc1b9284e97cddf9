package namespace

import (
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
)

// TestLargeTransactions checks that a transaction that fits no entry fails alone, and that one that
// does not fit the open batch takes the next.
func TestLargeTransactions(t *testing.T) { testenv.Virtual(t, testLargeTransactions) }

func testLargeTransactions(t *testing.T) {
	l := newLeader(t)
	put := func(bytes int) error {
		_, err := l.e.do(background, Request{More: 1}, nil, func(t *txn) error {
			t.putRecord(inodestore.TableMeta, []byte("test"), make([]byte, bytes))
			return nil
		})
		return err
	}

	if err := put(2 << 20); err != nil {
		t.Fatal(err)
	}
	if err := put(5 << 20); !dfs.IsKind(err, dfs.InvalidArgument) {
		t.Errorf("5 MiB: %v, want InvalidArgument", err)
	}
	if err := put(3 << 20); err != nil {
		t.Fatal(err)
	}
	l.mkdir(t, "/after")
}

// TestEffectSizeIsUpperBound checks the estimate for an inode in which every field is large.
func TestEffectSizeIsUpperBound(t *testing.T) {
	n := &inodestore.Inode{ModTime: dfs.MaxTime, ChangeTime: dfs.MaxTime}
	for _, field := range reflect.ValueOf(n).Elem().Fields() {
		switch {
		case field.Kind() == reflect.String:
			field.SetString(strings.Repeat("x", 20_000))
		case field.CanInt():
			field.SetInt(-1)
		case field.CanUint():
			field.SetUint(1<<64 - 1)
		}
	}

	for _, xattrs := range []int{0, 1000} {
		n.Xattr = map[string][]byte{}
		for i := range xattrs {
			n.Xattr[fmt.Sprint(i)] = nil
		}
		e := &effect{kind: effectPutInode, inode: n}
		if encoded := len(appendEffect(nil, e)); e.size() < encoded {
			t.Errorf("with %d attributes, the estimate is %d bytes of %d", xattrs, e.size(), encoded)
		}
	}
}

// largeFiles creates persisted files whose inodes together exceed a journal entry.
func (l *leader) largeFiles(t *testing.T) (paths []dfs.Path) {
	l.mount(t, "/m", false)
	for i := range 80 {
		p := dfs.Path(fmt.Sprint("/m/f", i))
		l.complete(t, asRoot, l.create(t, asRoot, p, dfs.WriteThrough))
		out, err := l.e.SetXattr(background, asRoot, p,
			&proto.SetXattr{Name: "user.x", Value: make([]byte, maxXattrBytes)})
		done(t, out, err)
		paths = append(paths, p)
	}
	return paths
}

// TestCloseLargeSession checks that a session can end although neither its open writes nor the lock
// records that it shares fit into one entry.
func TestCloseLargeSession(t *testing.T) { testenv.Virtual(t, testCloseLargeSession) }

func testCloseLargeSession(t *testing.T) {
	l := newLeader(t)
	closing := l.sessionOn(t, 1, "root")
	other := l.sessionOn(t, 2, "root")
	paths := l.largeFiles(t)
	for _, p := range paths {
		l.create(t, closing, p, dfs.WriteMustCache)
	}

	var locks []*proto.FileLock
	for i := range uint64(1000) {
		locks = append(locks, fileLock(false, 1<<62+i, 1<<62+i))
	}

	for i := range 170 {
		p := fmt.Sprint("/locked", i)
		id := uint64(l.create(t, asRoot, dfs.Path(p), dfs.WriteMustCache).ID)
		_, first := l.lock(other, &proto.LockFile{Path: p, Inode: id, Locks: locks})
		_, second := l.lock(closing, &proto.LockFile{Path: p, Inode: id, Locks: locks[:1]})
		if first != nil || second != nil {
			t.Fatal(first, second)
		}
	}

	if err := l.e.CloseSession(background, closing.Session); err != nil {
		t.Fatal(err)
	}
	if active, _ := l.e.Lockers(); l.tee.HasSession(closing.Session) || len(active) != 1 {
		t.Errorf("the session or its locks remain: %v", active)
	}

	for _, p := range paths {
		if l.peek(t, p).Writing {
			t.Errorf("%s is still being written", p)
		}
	}
}

// TestSyncLargeInodes checks that both kinds of sync split changes that exceed one entry.
func TestSyncLargeInodes(t *testing.T) { testenv.Virtual(t, testSyncLargeInodes) }

func testSyncLargeInodes(t *testing.T) {
	l := newLeader(t)
	paths := l.largeFiles(t)
	var entries []SyncEntry
	for _, p := range paths {
		entries = append(entries, SyncEntry{Entry: ufs.Entry{Name: p.Name(), Size: 1}})
	}
	changed, err := l.e.SyncChildren(background, nil, "/m", entries, false, nil)
	if err != nil || changed != len(paths) {
		t.Fatalf("%d changes: %v", changed, err)
	}

	watch, err := l.e.Watch(background, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer watch.Close()

	var differences []Difference
	for i, p := range paths {
		entries[i].Size = 2
		differences = append(differences, Difference{SyncEntry: entries[i], Known: l.peek(t, p)})
	}

	sync := ListingSync{Watch: watch, Dir: "/m", ID: l.peek(t, "/m").ID}
	if _, err := sync.Apply(background, differences, nil); err != nil {
		t.Fatal(err)
	}

	for _, p := range paths {
		if n := l.peek(t, p); n.Length != 2 {
			t.Errorf("%s has %d bytes, want 2", p, n.Length)
		}
	}
}
