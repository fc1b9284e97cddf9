package namespace

import (
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/journal"
	"github.com/forebay/forebay/system/journal/memjournal"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/mounttable"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/security"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
)

// lossyJournal simulates a leader failure. Its field spare is the number of entries that it accepts
// before the failure. The next entry reports an error but may still be applied, and all later
// entries are lost.
type lossyJournal struct {
	journal.Journal

	mu        sync.Mutex
	spare     int // negative means no failure
	lastTaken bool
}

var errDied = dfs.Errorf(dfs.NotLeader, "propose", "", "the leader died")

type deadPending struct{ applied journal.Pending }

func (p deadPending) Wait(ctx context.Context) (uint64, error) {
	if p.applied != nil {
		_, _ = p.applied.Wait(ctx)
	}
	return 0, errDied
}

func (j *lossyJournal) Propose(ctx context.Context, data []byte) journal.Pending {
	j.mu.Lock()
	defer j.mu.Unlock()

	if j.spare != 0 {
		j.spare--
		return j.Journal.Propose(ctx, data)
	}
	if j.lastTaken {
		return deadPending{}
	}

	j.lastTaken = true
	return deadPending{j.Journal.Propose(ctx, data)}
}

func (j *lossyJournal) dieAfter(entries int, replyLost bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.spare, j.lastTaken = entries, !replyLost
}

// trial runs random, pipelined mutations against both the namespace and the model, with failovers
// and retries. The model executes each mutation only once, in the original order. The namespace
// must end up with the same order, because retries are sent in that order and a lost journal entry
// discards all later entries of its leadership epoch.
type trial struct {
	t         *testing.T
	rng       *rand.Rand
	h         host.Host
	store     inodestore.Store
	m         *StateMachine
	j         *lossyJournal
	e         *Evaluator
	model     *model
	mounted   bool // whether an under store is mounted at the root
	sessions  [3]clientSession
	inodes    map[int]dfs.InodeID // inode IDs by model ID; a create that is lost and retried gets a new inode
	begun     []begunVersion
	pending   []*inFlight
	trace     []string
	failovers int
	replays   int
}

type clientSession struct {
	id       dfs.SessionID
	nonce    uint64
	sequence uint64
}

type begunVersion struct {
	node    *node
	version uint64
	session int
}

// inFlight is a mutation that has not been awaited. send evaluates or retries it.
type inFlight struct {
	name     string
	session  int
	sequence uint64
	proposal *Proposal
	send     func() (*Proposal, error)
	learn    func(*Proposal)
}

func newTrial(t *testing.T, seed uint64) *trial {
	h := host.NewReal()
	store, err := inodestore.OpenHeap(h, "")
	if err != nil {
		t.Fatal(err)
	}

	tr := &trial{
		t: t, rng: rand.New(rand.NewPCG(seed, 77)), h: h, store: store, model: newModel(),
		inodes: map[int]dfs.InodeID{},
	}
	tr.lead()

	tr.mounted = seed%2 == 0
	if tr.mounted {
		tr.retry(func() error {
			out, err := tr.e.Mount(background, Request{Identity: dfs.Identity{User: "root"}, Superuser: "root"},
				mounttable.Mount{Path: "/", URI: "mem://a"})
			if dfs.IsKind(err, dfs.AlreadyExists) {
				return nil
			}
			if err == nil {
				err = out.Proposal.Wait(background)
			}
			return err
		})
	}

	for i := range tr.sessions {
		tr.openSession(i)
	}
	return tr
}

func (tr *trial) fatalf(format string, args ...any) {
	tr.t.Helper()
	tail := tr.trace[max(0, len(tr.trace)-25):]
	tr.t.Fatalf("%s\nlast operations:\n  %s", fmt.Sprintf(format, args...), strings.Join(tail, "\n  "))
}

func (tr *trial) note(format string, args ...any) {
	tr.trace = append(tr.trace, fmt.Sprintf(format, args...))
}

func (tr *trial) must(err error) {
	tr.t.Helper()
	if err != nil {
		tr.fatalf("%v", err)
	}
}

// lead restarts the state machine from the store, with a leader that fails at a random entry.
func (tr *trial) lead() {
	m, err := NewStateMachine(tr.h, tr.store)
	tr.must(err)
	tr.m, tr.j = m, &lossyJournal{Journal: memjournal.Open(tr.h, m), spare: -1}
	tr.e, err = NewEvaluator(tr.h, m, tr.j, nil)
	tr.must(err)
	tr.must(bootstrapWithoutSkipping(tr.e, "a:1"))
	tr.j.dieAfter(20+tr.rng.IntN(200), tr.rng.IntN(2) == 0)
}

// failover starts a new leader and retries all mutations in flight, in order.
func (tr *trial) failover() {
	tr.failovers++
	tr.e.Close()
	tr.must(tr.j.Journal.Close())
	tr.lead()
	tr.note("FAILOVER, %d indeterminate", len(tr.pending))

	for _, f := range tr.pending {
		t, err := f.send()
		if err != nil {
			tr.fatalf("the retry of %s at the next leader: %v", f.name, err)
		}
		if t.Replayed {
			tr.replays++
		}
		f.proposal = t
		f.learn(t)
	}
}

// drain waits for all mutations in flight, failing over as often as needed.
func (tr *trial) drain() {
	for len(tr.pending) > 0 {
		f := tr.pending[0]
		if err := f.proposal.Wait(background); err != nil {
			tr.failover()
			continue
		}
		tr.pending = tr.pending[1:]
	}
}

// retry waits for the mutations in flight and then calls the given function, failing over until the
// function succeeds.
func (tr *trial) retry(what func() error) {
	for {
		tr.drain()
		if what() == nil {
			return
		}
		tr.failover()
	}
}

func (tr *trial) openSession(i int) {
	s := &tr.sessions[i]
	*s = clientSession{nonce: tr.rng.Uint64() | 1}
	tr.retry(func() error {
		t, id, err := tr.e.OpenSession(background, security.Unrestricted, s.nonce, "trial")
		if err == nil {
			err = t.Wait(background)
		}
		s.id = id
		return err
	})
}

func (tr *trial) closeSession(i int) {
	old := tr.sessions[i]
	tr.retry(func() error { return tr.e.CloseSession(background, old.id) })
	tr.model.closeSession(i)
	_, err := tr.e.MakeDirectory(background,
		Request{Identity: dfs.Identity{User: "root"}, Session: old.id, Sequence: old.sequence + 1}, "/zombie",
		&proto.MakeDirectory{}, false)
	if !dfs.IsKind(err, dfs.SessionExpired) {
		tr.fatalf("a mutation of a closed session: %v", err)
	}
	tr.openSession(i)
}

func (tr *trial) purge() {
	tr.retry(func() error {
		for {
			n, err := tr.e.Purge(background, 1+tr.rng.IntN(5), func(*inodestore.Inode) {})
			if err != nil || n == 0 {
				return err
			}
		}
	})
}

// mutate evaluates one mutation and compares its error with the model's.
func (tr *trial) mutate(
	name, user string, session int, want dfs.Kind, op func(Request) (Outcome, error), learn func(*Proposal),
) {
	s := &tr.sessions[session]
	s.sequence++
	sequence := s.sequence
	send := func() (*Proposal, error) {
		r := Request{
			Identity: dfs.Identity{User: user, Groups: []string{user}}, Superuser: "root", Session: s.id,
			Sequence: sequence, AckedBelow: sequence,
		}
		for _, f := range tr.pending {
			if f.session == session {
				r.AckedBelow = min(r.AckedBelow, f.sequence)
			}
		}

		out, err := op(r)
		return out.Proposal, err
	}

	tr.note("%s by %s in session %d: want %v", name, user, session, want)
	proposal, err := send()
	for err != nil && dfs.IsKind(err, dfs.NotLeader) {
		tr.failover()
		proposal, err = send()
	}

	if got := dfs.KindOf(err); (err != nil && got != want) || (err == nil && want != 0) {
		tr.fatalf("%s by %s: %v, want %v", name, user, err, want)
	}
	if err != nil {
		return
	}
	if learn == nil {
		learn = func(*Proposal) {}
	}

	learn(proposal)
	f := &inFlight{name, session, sequence, proposal, send, learn}
	tr.pending = append(tr.pending, f)
	if tr.rng.IntN(10) == 0 { // Simulate a duplicate request.
		tr.resend(f)
	}
}

func (tr *trial) resend(f *inFlight) {
	again, err := f.send()
	if dfs.IsKind(err, dfs.NotLeader) {
		return
	}
	if err != nil || !again.Replayed || again.result != f.proposal.result {
		tr.fatalf("%s sent twice: %v, %+v, but the first result was %+v", f.name, err, again, f.proposal.result)
	}
}

func (tr *trial) step() {
	user := []string{"root", "ann", "bob"}[tr.rng.IntN(3)]
	session := tr.rng.IntN(len(tr.sessions))
	p := randomPath(tr.rng)
	switch tr.rng.IntN(15) {
	case 0, 1:
		recursive, mode := tr.rng.IntN(2) == 0, []uint32{0o755, 0o777, 0o1777, 0o700}[tr.rng.IntN(4)]
		want := tr.model.mkdir(user, p, mode, recursive)
		tr.mutate("mkdir "+string(p), user, session, want, func(r Request) (Outcome, error) {
			return tr.e.MakeDirectory(background, r, p, &proto.MakeDirectory{Mode: mode, Recursive: recursive}, false)
		}, nil)
	case 2, 3, 4:
		tr.create(user, session, p)
	case 5, 6, 7:
		tr.endWrite(user, session)
	case 8, 9:
		to := randomPath(tr.rng)
		noReplace := tr.rng.IntN(4) == 0
		want := tr.model.rename(user, p, to, noReplace)
		tr.mutate(fmt.Sprintf("rename %s %s", p, to), user, session, want, func(r Request) (Outcome, error) {
			return tr.e.Rename(background, r, p, to, &proto.Rename{NoReplace: noReplace}, nil)
		}, nil)
	case 10:
		recursive := tr.rng.IntN(3) == 0
		want := tr.model.remove(user, p, recursive)
		tr.mutate("remove "+string(p), user, session, want, func(r Request) (Outcome, error) {
			return tr.e.Remove(background, r, p, &proto.Remove{Recursive: recursive}, nil)
		}, nil)

		if want == 0 && recursive {
			// Purge now. Until removed files are purged, writers can still reach them by ID, and
			// the model does not represent that.
			tr.purge()
		}
	case 11, 12:
		tr.change(user, session, p)
	case 13:
		if tr.rng.IntN(8) == 0 {
			tr.closeSession(session)
		}
	case 14:
		tr.persistOne()
	}
}

func (tr *trial) create(user string, session int, p dfs.Path) {
	overwrite, recursive := tr.rng.IntN(2) == 0, tr.rng.IntN(3) == 0
	w := dfs.WriteMustCache
	if tr.mounted {
		w = []dfs.WriteType{
			dfs.WriteMustCache, dfs.WriteAsyncThrough, dfs.WriteThrough, dfs.WriteCacheThrough,
		}[tr.rng.IntN(4)]
	}

	n, version, want := tr.model.create(user, session, p, overwrite, recursive)
	learn := func(t *Proposal) {
		id, v, _ := t.Result()
		if v != version {
			tr.fatalf("create %s returned version %d, want %d", p, v, version)
		}
		tr.inodes[n.id] = id
	}

	tr.mutate("create "+string(p), user, session, want, func(r Request) (Outcome, error) {
		return tr.e.Create(background, r, p, &proto.CreateFile{
			Mode: 0o644, Overwrite: overwrite, Recursive: recursive, WriteType: proto.WriteType(w),
			ReplicationMin: int32(w) % 2,
		})
	}, learn)

	if want == 0 {
		tr.begun = append(tr.begun, begunVersion{n, version, session})
	}
}

// endWrite completes or abandons a recently started version, usually in the session that started
// it.
func (tr *trial) endWrite(user string, session int) {
	if len(tr.begun) == 0 {
		return
	}

	i := len(tr.begun) - 1 - tr.rng.IntN(min(4, len(tr.begun)))
	b := tr.begun[i]
	if tr.rng.IntN(10) > 0 {
		session, user = b.session, b.node.owner
	}

	if tr.rng.IntN(4) == 0 {
		want := tr.model.abandon(user, session, b.node, b.version)
		tr.mutate(fmt.Sprintf("abandon node %d v%d", b.node.id, b.version), user, session, want, func(
			r Request,
		) (Outcome, error) {
			return tr.e.Abandon(background, r,
				&proto.AbandonFile{Inode: uint64(tr.inodes[b.node.id]), Version: b.version})
		}, nil)
		return
	}

	length := int64(tr.rng.IntN(1000))
	want := tr.model.complete(user, session, b.node, b.version, length)
	tr.mutate(fmt.Sprintf("complete node %d v%d", b.node.id, b.version), user, session, want, func(
		r Request,
	) (Outcome, error) {
		return tr.e.Complete(background, committed(tr.e, r, tr.inodes[b.node.id], ""),
			&proto.CompleteFile{Inode: uint64(tr.inodes[b.node.id]), Version: b.version, Length: length}, nil)
	}, nil)
}

func (tr *trial) change(user string, session int, p dfs.Path) {
	op := &proto.SetAttribute{}
	var want dfs.Kind
	switch tr.rng.IntN(3) {
	case 0:
		mode := []uint32{0o644, 0o600, 0o755, 0o777, 0o1777, 0o711}[tr.rng.IntN(6)]
		op.Mode, want = &mode, tr.model.chmod(user, p, mode)
	case 1:
		owner := []string{"root", "ann", "bob"}[tr.rng.IntN(3)]
		op.Owner, want = &owner, tr.model.chown(user, p, owner)
	case 2:
		pinned := tr.rng.IntN(2) == 0
		copies := int32(tr.rng.IntN(3))
		op.Pinned = &pinned
		op.ReplicationMin = &copies
		want = tr.model.setPin(user, p)
	}

	tr.mutate("set "+string(p), user, session, want, func(r Request) (Outcome, error) {
		return tr.e.SetAttribute(background, r, p, op, nil)
	}, nil)
}

// persistOne reports a queued file as persisted, which does not affect the model. The report may be
// stale, because the queue is read from the applied state.
func (tr *trial) persistOne() {
	queue, err := tr.m.PersistQueue(0, 3)
	tr.must(err)
	if len(queue) == 0 {
		return
	}

	f := queue[tr.rng.IntN(len(queue))]
	err = tr.e.SetPersisted(background, nil, f.Path, f.Inode.ID, f.Inode.Version, ufs.Entry{Fingerprint: "f"})
	if err != nil && !dfs.IsKind(err, dfs.Stale) && !dfs.IsKind(err, dfs.NotLeader) {
		tr.fatalf("set persisted %s: %v", f.Path, err)
	}
	tr.note("persisted %s v%d: %v", f.Path, f.Inode.Version, err)
}

// tree formats the applied state like model.String.
func (tr *trial) tree() string {
	var b strings.Builder
	var walk func(id dfs.InodeID, path string)
	walk = func(id dfs.InodeID, path string) {
		tr.must(tr.store.List(id, "", func(n *inodestore.Inode) bool {
			name := n.Name
			fmt.Fprintf(&b, "%s/%s dir=%v v%d/%d len=%d mode=%o %s:%s writing=%v\n",
				path, name, n.IsDir(), n.Version, n.LastVersion, n.Length, n.Mode, n.Owner, n.Group, n.Writing)
			if n.IsDir() {
				walk(n.ID, path+"/"+name)
			}
			return true
		}))
	}

	walk(dfs.RootID, "")
	return b.String()
}

// checkRecords checks that every per-inode record belongs to an inode, and that every inode has the
// records that it needs.
func checkRecords(t *testing.T, m *StateMachine) {
	t.Helper()
	root, _ := m.store.Child(0, "")
	located := map[dfs.InodeID]*inodestore.Inode{dfs.RootID: root} // The root can have records too.
	var walk func(id dfs.InodeID)
	walk = func(id dfs.InodeID) {
		_ = m.store.List(id, "", func(n *inodestore.Inode) bool {
			located[n.ID] = n
			if needsLocation(n) {
				value, _ := m.store.Record(inodestore.TableLocation, idKey(uint64(n.ID)))
				if l, err := decodeLocation(value); err != nil || l.parent != n.Parent || l.name != n.Name {
					t.Errorf("inode %d %q: its location record is %v, %v", n.ID, n.Name, l, err)
				}
			}

			if value, _ := m.store.Record(inodestore.TableReplicas,
				idKey(uint64(n.ID))); replicated(n) != (value != nil) {
				t.Errorf("inode %d %q: ReplicationMin is %d, but its record is %v",
					n.ID, n.Name, n.ReplicationMin, value)
			}

			if _, found, err := openWriteOf(m.store.Record, n.ID); found != n.Writing || err != nil {
				t.Errorf("inode %d %q: Writing is %v, but open write found is %v, %v",
					n.ID, n.Name, n.Writing, found, err)
			}
			if n.IsDir() {
				walk(n.ID)
			}
			return true
		})
	}

	walk(dfs.RootID)
	checkUsage(t, m, located)
	dirs := map[dfs.InodeID]uint64{}
	for _, n := range located {
		if n.IsDir() {
			dirs[n.Parent]++
		}
	}

	for id, n := range located {
		value, _ := m.store.Record(inodestore.TableDirs, idKey(uint64(id)))
		if count, _ := binary.Uvarint(value); (value != nil) != n.IsDir() || count != dirs[id] {
			t.Errorf("inode %d %q: it has %d subdirectories, but its record is %v", n.ID, n.Name, dirs[id], value)
		}
	}

	for table, fits := range map[inodestore.Table]func(n *inodestore.Inode, key []byte) bool{
		inodestore.TableLocation: func(n *inodestore.Inode, _ []byte) bool { return needsLocation(n) },
		inodestore.TablePersist:  func(n *inodestore.Inode, _ []byte) bool { return n.Persist == dfs.ToBePersisted },
		inodestore.TablePin:      func(n *inodestore.Inode, _ []byte) bool { return pinnedVersion(n) != 0 },
		inodestore.TableReplicas: func(n *inodestore.Inode, _ []byte) bool { return replicated(n) },
		inodestore.TableOpenWrite: func(n *inodestore.Inode, key []byte) bool {
			open, found, err := openWriteOf(m.store.Record, n.ID)
			return err == nil && found && n.Writing && open.version == n.LastVersion &&
				open.location == location{n.Parent, n.Name}
		},
		inodestore.TableDirs:       func(n *inodestore.Inode, _ []byte) bool { return n.IsDir() },
		inodestore.TableUsage:      func(n *inodestore.Inode, _ []byte) bool { return n.IsDir() },
		inodestore.TableSyncTime:   func(n *inodestore.Inode, _ []byte) bool { return n.IsDir() },
		inodestore.TableQuota:      func(n *inodestore.Inode, _ []byte) bool { return n.IsDir() },
		inodestore.TableListing:    func(n *inodestore.Inode, _ []byte) bool { return n.IsDir() && !n.Loaded },
		inodestore.TableLock:       func(n *inodestore.Inode, _ []byte) bool { return !n.IsDir() },
		inodestore.TablePurgeQueue: func(*inodestore.Inode, []byte) bool { return false },
	} {
		_ = m.store.Records(table, nil, nil, func(key, _ []byte) bool {
			if n := located[dfs.InodeID(keyID(key))]; n == nil || !fits(n, key) {
				t.Errorf("table %c: record %x does not match inode %+v", table, key, n)
			}
			return true
		})
	}

	_ = m.store.Records(inodestore.TableAccess, nil, nil, func(key, _ []byte) bool {
		id := keyID(key)
		if n := located[dfs.InodeID(id)]; id != allFiles && m.Mounts().ByID(dfs.MountID(id)) == nil &&
			(n == nil || n.IsDir()) {
			t.Errorf("access record %x does not match inode %+v", key, n)
		}
		return true
	})
}

// checkUsage checks that the totals of every directory equal the sum over its descendants.
func checkUsage(t *testing.T, m *StateMachine, inodes map[dfs.InodeID]*inodestore.Inode) {
	t.Helper()
	sums := map[dfs.InodeID]Usage{}
	for _, n := range inodes {
		for dir := n.Parent; dir != 0; dir = inodes[dir].Parent {
			sum := sums[dir]
			sum.count(n, 1)
			sums[dir] = sum
		}
	}

	for id, n := range inodes {
		if u, err := UsageOf(m.store, n); n.IsDir() &&
			(err != nil || u.Totals != sums[id].Totals || u.parent != n.Parent) {
			t.Errorf("directory %d %q: its usage is %+v, %v; want %+v", id, n.Name, u, err, sums[id].Totals)
		}
	}
}

// FuzzDecodeUsage checks that whatever decodes survives another encoding.
func FuzzDecodeUsage(f *testing.F) {
	f.Add(new(newUsage(7)).encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		if u, err := decodeUsage(b); err == nil {
			if again, err := decodeUsage(u.encode()); err != nil || again != u {
				t.Errorf("%+v became %+v: %v", u, again, err)
			}
		}
	})
}

// TestModel checks that every result and the final tree match the model, despite failovers.
func TestModel(t *testing.T) { testenv.Virtual(t, testModel) }

func testModel(t *testing.T) {
	failovers, replays := 0, 0
	for seed := range uint64(30) {
		tr := newTrial(t, seed)
		for range 2500 {
			tr.step()
			if tr.rng.IntN(12) == 0 || len(tr.pending) > 40 {
				tr.drain()
			}
			if tr.rng.IntN(500) == 0 {
				tr.failover()
			}
		}

		tr.purge()
		if got, want := tr.tree(), tr.model.String(); got != want {
			tr.fatalf("seed %d: the tree differs: %s", seed, firstDifference(got, want))
		}

		checkRecords(t, tr.m)
		failovers, replays = failovers+tr.failovers, replays+tr.replays
		tr.e.Close()
		tr.must(tr.j.Journal.Close())
	}

	if failovers < 20 || replays == 0 { // The number of replays depends on scheduling.
		t.Errorf("too little coverage: %d failovers and %d replayed results", failovers, replays)
	}
}
