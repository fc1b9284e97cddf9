package namespace

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/journal"
	"github.com/forebay/forebay/system/journal/memjournal"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/inodestore/inodestoretest"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/security"
	"github.com/forebay/forebay/system/testenv"
)

func as(user string) Request {
	return Request{Identity: dfs.Identity{User: user, Groups: []string{user}}, Superuser: "root"}
}

// TestChecksAgree checks that each Check method, such as CheckRename, returns the same error kind
// as the mutation itself. The master changes the under store between the check and the mutation. A
// check that is too lenient would let a failed operation change the store, and one that is too
// strict would reject a valid operation.
func TestChecksAgree(t *testing.T) { testenv.Virtual(t, testChecksAgree) }

func testChecksAgree(t *testing.T) {
	for seed := range uint64(10) {
		rng := rand.New(rand.NewPCG(seed, 3))
		l := newLeader(t)
		l.mount(t, "/a", seed%2 == 0)
		mode := uint32(0o777)
		out, err := l.e.SetAttribute(background, asRoot, "/", &proto.SetAttribute{Mode: &mode}, nil)
		done(t, out, err)

		for step := range 400 {
			r := as([]string{"root", "ann", "bob"}[rng.IntN(3)])
			p := randomPath(rng)
			to := randomPath(rng)
			yes := rng.IntN(2) == 0
			var check, verdict error
			what := ""
			switch rng.IntN(5) {
			case 0:
				what = fmt.Sprintf("mkdir %s %v", p, yes)
				op := &proto.MakeDirectory{Mode: []uint32{0o777, 0o755, 0o1777}[rng.IntN(3)], Recursive: yes}
				_, check = l.e.CheckMakeDirectory(r, p, op)
				_, verdict = l.e.MakeDirectory(background, r, p, op, false)
			case 1:
				what = fmt.Sprintf("rename %s %s %v", p, to, yes)
				_, check = l.e.CheckRename(r, p, to, yes)
				_, verdict = l.e.Rename(background, r, p, to, &proto.Rename{NoReplace: yes}, nil)
			case 2:
				what = fmt.Sprintf("remove %s %v", p, yes)
				op := &proto.Remove{Recursive: yes, File: rng.IntN(3) == 0, CacheOnly: rng.IntN(3) == 0}
				_, check = l.e.CheckRemove(r, p, op)
				_, verdict = l.e.Remove(background, r, p, op, nil)
			case 3:
				what = fmt.Sprintf("set %s", p)
				op := &proto.SetAttribute{Pinned: &yes}
				if yes {
					op.Owner = &r.Identity.User
				}
				_, check = l.e.CheckSetAttribute(r, p, op)
				_, verdict = l.e.SetAttribute(background, r, p, op, nil)
			case 4:
				_, _ = l.e.Create(background, r, p,
					&proto.CreateFile{Mode: 0o644, Recursive: yes, WriteType: proto.WriteType(dfs.WriteMustCache)})
			}

			if dfs.KindOf(check) != dfs.KindOf(verdict) || (check == nil) != (verdict == nil) {
				t.Fatalf("seed %d, step %d, %s by %s: the check returned %v, the mutation %v",
					seed, step, what, r.Identity.User, check, verdict)
			}
		}
	}
}

// TestPermissionTable checks that only the bits of the caller's class apply. For example, the bits
// for others grant nothing to the owner.
func TestPermissionTable(t *testing.T) {
	n := &inodestore.Inode{Owner: "ann", Group: "staff"}
	member := Request{Identity: dfs.Identity{User: "bob", Groups: []string{"bob", "staff"}}, Superuser: "root"}
	for _, c := range []struct {
		who  Request
		mode uint32
		want uint32
		may  bool
	}{
		{as("ann"), 0o700, permRead | permWrite | permExecute, true}, {as("ann"), 0o077, permRead, false},
		{as("ann"), 0o400, permRead, true},
		{as("ann"), 0o400, permRead | permWrite, false}, {member, 0o070, permRead | permWrite | permExecute, true},
		{member, 0o707, permRead, false},
		{as("eve"), 0o007, permRead | permWrite | permExecute, true}, {as("eve"), 0o770, permExecute, false},
		{as("eve"), 0o001, permExecute, true},
		{as("root"), 0, permRead | permWrite | permExecute, true},
		{Request{Identity: dfs.Identity{User: "svc"}, Superuser: "svc"}, 0, permWrite, true},
	} {
		n.Mode = c.mode
		if got := allowed(&c.who, n, c.want); got != c.may {
			t.Errorf("%s with mode %o, permissions %d: allowed = %v", c.who.Identity.User, c.mode, c.want, got)
		}
		err := CheckAccess(&c.who, n, c.want, "read", "/f")
		if (err == nil) != c.may || (err != nil && !dfs.IsKind(err, dfs.PermissionDenied)) {
			t.Errorf("%s with mode %o: %v", c.who.Identity.User, c.mode, err)
		}
	}
}

// TestXattrBounds checks the limits on one value and on an inode's total, at the limit and one byte
// beyond.
func TestXattrBounds(t *testing.T) { testenv.Virtual(t, testXattrBounds) }

func testXattrBounds(t *testing.T) {
	l := newLeader(t)
	l.complete(t, asRoot, l.create(t, asRoot, "/f", dfs.WriteMustCache))

	set := func(name string, size int) error {
		out, err := l.e.SetXattr(background, asRoot, "/f", &proto.SetXattr{Name: name, Value: make([]byte, size)})
		if err == nil {
			err = out.Proposal.Wait(background)
		}
		return err
	}

	if err := set("a", maxXattrBytes+1); !dfs.IsKind(err, dfs.InvalidArgument) {
		t.Errorf("value too large: %v", err)
	}
	if err := set(strings.Repeat("n", dfs.MaxNameBytes+1), 1); !dfs.IsKind(err, dfs.InvalidArgument) {
		t.Errorf("name too long: %v", err)
	}

	for _, name := range []string{"a", "b", "c"} {
		if err := set(name, maxXattrBytes); err != nil {
			t.Fatal(err)
		}
	}

	rest := maxXattrTotal - 3*(maxXattrBytes+1) - 1
	if err := set("d", rest+1); !dfs.IsKind(err, dfs.NoSpace) {
		t.Errorf("total one byte over the limit: %v", err)
	}
	if err := set("d", rest); err != nil {
		t.Errorf("total at the limit: %v", err)
	}
	if err := set("d", 1); err != nil { // The old value of "d" does not count toward the total.
		t.Errorf("replacing with a smaller value: %v", err)
	}

	out, err := l.e.SetXattr(background, asRoot, "/f", &proto.SetXattr{Name: "a", Remove: true})
	done(t, out, err)
	if n := l.peek(t, "/f"); len(n.Xattr) != 3 {
		t.Errorf("%d attributes are left", len(n.Xattr))
	}
}

// TestXattrCopies checks that SetXattr copies the caller's value, because stored inodes are
// immutable.
func TestXattrCopies(t *testing.T) { testenv.Virtual(t, testXattrCopies) }

func testXattrCopies(t *testing.T) {
	l := newLeader(t)
	l.complete(t, asRoot, l.create(t, asRoot, "/f", dfs.WriteMustCache))
	value := []byte("value")
	out, err := l.e.SetXattr(background, asRoot, "/f", &proto.SetXattr{Name: "a", Value: value})
	before := done(t, out, err)
	copy(value, "VALUE")
	out, err = l.e.SetXattr(background, asRoot, "/f", &proto.SetXattr{Name: "b", Value: value})
	done(t, out, err)
	if got := string(l.peek(t, "/f").Xattr["a"]); got != "value" || len(before.Xattr) != 1 {
		t.Errorf("the stored value is %q, and the old inode has %d attributes", got, len(before.Xattr))
	}
}

// TestListPages checks that pages respect the requested limit and maxListBytes, and that together
// they cover the directory.
func TestListPages(t *testing.T) { testenv.Virtual(t, testListPages) }

func testListPages(t *testing.T) {
	l := newLeader(t)
	var last Outcome
	for i := range 120 {
		p := dfs.Path(fmt.Sprintf("/f%03d", i))
		l.create(t, asRoot, p, dfs.WriteMustCache)
		out, err := l.e.SetXattr(background, asRoot, p, &proto.SetXattr{Name: "x", Value: make([]byte, maxXattrBytes)})
		last = out
		if err != nil {
			t.Fatal(err)
		}
	}

	done(t, last, nil)
	page := func(after string, limit int) (names []string, next string) {
		t.Helper()
		err := l.tee.View(func(r inodestore.Reader) error {
			entries, token, err := l.tee.List(r, &asRoot, "/", after, limit)
			for _, n := range entries {
				names = append(names, n.Name)
			}
			next = token
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		return names, next
	}

	for _, limit := range []int{0, -1, 1, 7, 119, 120, 121, MaxListEntries.Default + 1} {
		var all []string
		for after, pages := "", 0; ; pages++ {
			names, next := page(after, limit)
			if (limit > 0 && len(names) > limit) || len(names) > maxListBytes/maxXattrBytes+1 || pages > 121 {
				t.Fatalf("limit %d: a page of %d", limit, len(names))
			}
			all = append(all, names...)
			after = next
			if next == "" {
				break
			}
		}

		if len(all) != 120 || !slices.IsSorted(all) || all[0] != "f000" || all[119] != "f119" {
			t.Errorf("limit %d: %d entries in total", limit, len(all))
		}
	}

	if names, next := page("f118", 5); len(names) != 1 || next != "" {
		t.Errorf("the last page: %v, next %q", names, next)
	}
}

// TestWaitApplied checks that WaitApplied returns exactly when its index is applied, and that a
// canceled call leaves no waiter behind.
func TestWaitApplied(t *testing.T) { testenv.Virtual(t, testWaitApplied) }

func testWaitApplied(t *testing.T) {
	m := newTestStateMachine(t, host.NewReal())
	apply := func(index uint64) {
		m.Apply([]journal.Entry{{Index: index, Data: appendEntry(nil, entryHeader{epoch: 1, sequence: index}, nil)}})
	}
	if err := m.WaitApplied(background, 0); err != nil {
		t.Error(err)
	}

	done := map[uint64]chan error{}
	for _, index := range []uint64{3, 1, 2} {
		answer := make(chan error, 1)
		done[index] = answer
		go func() { answer <- m.WaitApplied(background, index) }()
	}

	waiting := func() int {
		m.waitMu.Lock()
		defer m.waitMu.Unlock()
		return len(m.waiting)
	}

	for waiting() < 3 {
		time.Sleep(time.Microsecond)
	}

	gone, cancel := context.WithCancel(background)
	cancel()
	if err := m.WaitApplied(gone, 9); err == nil || waiting() != 3 {
		t.Errorf("canceled call: %v, %d waiters", err, waiting())
	}

	for index := uint64(1); index <= 3; index++ {
		apply(index)
		if err := <-done[index]; err != nil || waiting() != int(3-index) {
			t.Errorf("index %d: %v, %d wait", index, err, waiting())
		}
	}

	if err := m.WaitApplied(gone, 3); err != nil {
		t.Errorf("waiting for an applied index: %v", err)
	}
}

// disk returns a real host whose disk is fs.
func disk(fs vfs.FS) host.Host { return inodestoretest.NewDisk(fs) }

// TestRestore checks that a state machine restored from a snapshot has the source's state, wakes
// waiters for the snapshot's index, and accepts the source's next entry.
func TestRestore(t *testing.T) { testenv.Virtual(t, testRestore) }

func testRestore(t *testing.T) {
	h := disk(vfs.NewMem())
	open := func(dir string) *StateMachine {
		store, err := inodestore.OpenHeap(h, dir)
		if err != nil {
			t.Fatal(err)
		}
		m, err := NewStateMachine(h, store)
		if err != nil {
			t.Fatal(err)
		}
		return m
	}

	from := &tee{StateMachine: open("/from")}
	e, err := NewEvaluator(h, from.StateMachine, memjournal.Open(h, from), nil)
	if err != nil {
		t.Fatal(err)
	}

	l := &leader{h: h, tee: from, e: e}
	if err := e.Bootstrap(background, "root", "root", "m1", "a:1"); err != nil {
		t.Fatal(err)
	}

	l.mount(t, "/m", false)
	r := asRoot
	r.Session = l.session(t, 5)
	r.Sequence = 1
	l.create(t, r, "/m/f", dfs.WriteAsyncThrough)
	index, err := from.Checkpoint("/snapshot")
	if err != nil {
		t.Fatal(err)
	}

	to := open("/to")
	// Give the target an older history of its own.
	to.Apply([]journal.Entry{{Index: 1, Data: appendEntry(nil, entryHeader{epoch: 99, sequence: 1}, nil)}})
	woken := make(chan error, 1)
	go func() { woken <- to.WaitApplied(background, index) }()
	if err := to.Restore("/snapshot"); err != nil {
		t.Fatal(err)
	}
	if err := <-woken; err != nil {
		t.Error(err)
	}
	if got, want := dump(t, to), dump(t, from.StateMachine); got != want {
		t.Errorf("the state differs: %s", firstDifference(got, want))
	}
	if to.Mounts().At("/m") == nil || !to.HasSession(r.Session) || to.Address("m1") != "a:1" || to.Address("m2") != "" {
		t.Error("mounts, sessions or addresses are missing")
	}
	if a, ok := to.sessions.byID[r.Session].results[1]; !ok || a.version != 1 {
		t.Errorf("the session's result is %+v, %v", a, ok)
	}

	taken := len(from.entries)
	l.mkdir(t, "/later")

	for _, entry := range from.entries[taken:] {
		if err := to.Apply([]journal.Entry{entry})[0]; err != nil {
			t.Errorf("the entry after the snapshot: %v", err)
		}
	}

	if err := to.Restore("/nowhere"); err == nil {
		t.Error("restoring a missing snapshot succeeded")
	}
	if got, want := dump(t, to), dump(t, from.StateMachine); got != want {
		t.Errorf("after a failed restore: %s", firstDifference(got, want))
	}
	e.Close()
}

// TestSessionEdgeCases checks that one nonce always yields one session, even while the first
// OpenSession is pending. It also checks that CloseSession is idempotent, and that a sequence
// number needs a session.
func TestSessionEdgeCases(t *testing.T) { testenv.Virtual(t, testSessionEdgeCases) }

func testSessionEdgeCases(t *testing.T) {
	l := newLeader(t)
	first, a, err := l.e.OpenSession(background, security.Unrestricted, 77, "client")
	if err != nil {
		t.Fatal(err)
	}

	// The first OpenSession may not be applied yet.
	_, b, err := l.e.OpenSession(background, security.Unrestricted, 77, "client")
	if err != nil || a != b || first.Wait(background) != nil {
		t.Errorf("one nonce yielded sessions %d and %d, %v", a, b, err)
	}

	if _, c, err := l.e.OpenSession(background, security.Unrestricted, 77, "client"); err != nil || c != a {
		t.Errorf("a later retry yielded session %d, %v", c, err)
	}
	if got := l.tee.SessionIDs(); len(got) != 1 || got[0] != a {
		t.Errorf("sessions %v", got)
	}

	r := asRoot
	r.Session = a
	if t2, err := l.e.Replay(r); t2 != nil || err != nil {
		t.Errorf("a request without a sequence: %v, %v", t2, err)
	}

	r.Sequence = 1
	out, err := l.e.MakeDirectory(background, r, "/d", &proto.MakeDirectory{}, false)
	n := done(t, out, err)
	again, err := l.e.Replay(r)
	if id, _, _ := again.Result(); err != nil || !again.Replayed || id != n.ID {
		t.Errorf("the recorded result has inode %d, %v", id, err)
	}

	for range 2 {
		if err := l.e.CloseSession(background, a); err != nil {
			t.Error(err)
		}
	}

	if _, err := l.e.Replay(r); !dfs.IsKind(err, dfs.SessionExpired) || l.tee.HasSession(a) {
		t.Errorf("after CloseSession: %v", err)
	}
	if _, d, err := l.e.OpenSession(background, security.Unrestricted, 77, "client"); err != nil || d == a {
		t.Errorf("the nonce yielded the closed session %d again, %v", d, err)
	}

	stranger := asRoot
	stranger.Sequence = 4 // A result cannot be recorded without a session.
	if _, err := l.e.MakeDirectory(background, stranger, "/e", &proto.MakeDirectory{}, false); !dfs.IsKind(err,
		dfs.SessionExpired) {
		t.Errorf("a sequence without a session: %v", err)
	}

	l.e.Close()
	if _, err := l.e.Replay(r); !dfs.IsKind(err, dfs.NotLeader) {
		t.Errorf("after the epoch ended: %v", err)
	}
}
