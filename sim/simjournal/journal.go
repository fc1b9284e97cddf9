package simjournal

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/journal"
)

var (
	probeSnapshot  = host.NewProbe("a journal takes a snapshot")
	probeInstalled = host.NewProbe("a follower gets a snapshot")
)

// VerifyLeader implements journal.Journal. It is the leadership check of a read index
// (dissertation, section 6.4): a majority must acknowledge a message sent after the call.
// Concurrent calls share a round of messages. It does not rely on a lease, so clock faults cannot
// affect it.
func (m *Member) VerifyLeader(ctx context.Context) error {
	const op = "verify leader"
	if m.stopped() {
		return errClosed(op)
	}
	if m.role != leader {
		return m.notLeader(op)
	}

	term := m.s.term
	began := m.q.w.Sched.Elapsed()
	m.round++
	round := m.round
	m.notify()

	leads := func() bool { return m.role == leader && m.s.term == term }
	err := m.waitUntil(ctx, op, func() bool {
		return !leads() || m.majority(func(id string) bool {
			return id == m.id || (m.peers[id] != nil && m.peers[id].round >= round)
		})
	})
	if err == nil && !leads() {
		err = m.notLeader(op)
	}
	if err == nil {
		m.q.lastVerified = max(m.q.lastVerified, began)
	}
	return err
}

// Barrier implements journal.Journal. When it returns, all entries committed before the call are
// applied locally.
func (m *Member) Barrier(ctx context.Context) error {
	return m.commitInternal(ctx, "barrier", entry{})
}

// commitInternal appends an internal entry and waits until it is applied locally. It returns
// NotLeader if leadership is lost first, although the next leader may still commit the entry.
func (m *Member) commitInternal(ctx context.Context, op string, e entry) error {
	if m.stopped() {
		return errClosed(op)
	}
	if m.role != leader || m.transferring {
		return m.notLeader(op)
	}

	term := m.s.term
	index := m.append(e)
	if err := m.waitUntil(ctx, op, func() bool {
		return m.applied >= index || m.s.term != term || m.role != leader
	}); err != nil {
		return err
	}

	if have, known := m.s.termAt(index); m.applied < index || (known && have != term) {
		return m.notLeader(op)
	}
	return nil
}

// CommitIndex implements journal.Journal. It skips internal entries (no-ops and membership
// changes). The state machine never sees those, so a reader that waited for such an index to be
// applied would wait forever.
func (m *Member) CommitIndex() uint64 {
	for i := m.commit; i > m.s.trimmed; i-- {
		if e := m.s.at(i); e != nil && !e.internal() {
			return i
		}
	}
	return m.sm.AppliedIndex()
}

// Leadership implements journal.Journal. It reports only the latest state, so if it returns two
// different nonzero terms in a row, leadership was lost in between. It must be called from a single
// goroutine.
func (m *Member) Leadership(ctx context.Context) (uint64, error) {
	if err := m.waitUntil(ctx, "watch leadership", func() bool { return m.term != m.reportedTerm }); err != nil {
		return 0, err
	}
	m.reportedTerm = m.term
	return m.term, nil
}

// Leader implements journal.Journal.
func (m *Member) Leader() string { return m.leaderID }

// Members implements journal.Journal. It returns this member's view, which may be uncommitted.
func (m *Member) Members(context.Context) ([]journal.Member, error) {
	if m.stopped() {
		return nil, errClosed("list members")
	}
	all := slices.Clone(m.members())
	for i := range all {
		all[i].Voter, all[i].Leader = true, all[i].ID == m.leaderID
	}
	return all, nil
}

// Add implements journal.Journal. Adding an existing ID updates its address. The new member votes
// immediately, without a learner phase, because simulated logs are short.
func (m *Member) Add(ctx context.Context, x journal.Member) error {
	if m.stopped() {
		// Check for a closed member before checking the role. In a cluster with a single member,
		// that member keeps the leader role after Close.
		return errClosed("add member")
	}

	if m.role != leader {
		return m.notLeader("add member")
	}

	all := slices.DeleteFunc(slices.Clone(m.members()), func(y journal.Member) bool { return y.ID == x.ID })
	x.Voter, x.Leader = true, false
	return m.changeMembers(ctx, "add member", append(all, x))
}

// Remove implements journal.Journal. A leader that removes itself steps down when it applies the
// change (dissertation, section 4.2.2).
func (m *Member) Remove(ctx context.Context, id string) error {
	if m.stopped() {
		// Check for a closed member before checking the role. In a cluster with a single member,
		// that member keeps the leader role after Close.
		return errClosed("remove member")
	}

	if m.role != leader {
		return m.notLeader("remove member")
	}

	all := slices.DeleteFunc(slices.Clone(m.members()), func(y journal.Member) bool { return y.ID == id })
	if len(all) == len(m.members()) {
		return dfs.Errorf(dfs.InvalidArgument, "remove member", id, "it is not a member")
	}
	return m.changeMembers(ctx, "remove member", all)
}

// changeMembers commits a membership that differs by one member, so that old and new majorities
// overlap. It returns Conflict while an earlier change is uncommitted (dissertation, section 4.1).
func (m *Member) changeMembers(ctx context.Context, op string, all []journal.Member) error {
	for i := m.commit + 1; i <= m.s.last(); i++ {
		if m.s.at(i).members != nil {
			return dfs.Errorf(dfs.Conflict, op, "", "another membership change is in progress")
		}
	}

	done := m.commitInternalAsync(op, entry{members: all})
	for _, id := range m.others() {
		m.startPeer(id)
	}

	for id := range m.peers {
		if !slices.ContainsFunc(all, func(x journal.Member) bool { return x.ID == id }) {
			delete(m.peers, id)
		}
	}
	return done(ctx)
}

// commitInternalAsync appends an internal entry and returns a function that waits until the entry
// is applied. This lets changeMembers act on a membership as soon as it is in the log.
//
// Unlike in commitInternal, the wait continues if the leader steps down while the term stays the
// same. A leader does that when the entry removes it from the cluster.
func (m *Member) commitInternalAsync(op string, e entry) func(context.Context) error {
	term := m.s.term
	index := m.append(e)
	return func(ctx context.Context) error {
		if err := m.waitUntil(ctx, op, func() bool { return m.applied >= index || m.s.term != term }); err != nil {
			return err
		}
		if have, known := m.s.termAt(index); m.applied < index || (known && have != term) {
			return m.notLeader(op)
		}
		return nil
	}
}

// Transfer implements journal.Journal. Proposals are rejected during the transfer, so that the
// target can catch up.
func (m *Member) Transfer(ctx context.Context, id string) error {
	const op = "transfer leadership"
	if m.stopped() {
		return errClosed(op)
	}
	if m.role != leader {
		return m.notLeader(op)
	}
	if id == "" {
		id = m.mostAdvanced()
	}
	if id == m.id {
		return nil
	}
	if !slices.Contains(m.others(), id) {
		return dfs.Errorf(dfs.InvalidArgument, op, id, "there is no such voter besides the leader")
	}
	if !m.transferTo(id, transferTimeout) {
		return dfs.Errorf(dfs.Unavailable, op, id, "the target did not become the leader in time")
	}
	return ctx.Err()
}

// Status implements journal.Journal.
func (m *Member) Status() journal.Status {
	st := journal.Status{
		Term: m.s.term, CommitIndex: m.commit, AppliedIndex: m.sm.AppliedIndex(), FirstLogIndex: m.s.first(),
		LastLogIndex: m.s.last(), LeaderID: m.leaderID, Cluster: m.s.recovered, Restored: m.s.restored,
	}
	if m.stalled() {
		st.Fault = dfs.Errorf(dfs.Unavailable, "write the journal", m.id, "the disk is stalled")
	}
	if m.s.snap != nil {
		st.SnapshotIndex = m.s.snap.index
	}

	for i := range m.s.log {
		st.LogBytes += int64(m.s.log[i].size())
	}
	return st
}

// Close implements journal.Journal. A leader first transfers its leadership. Pending proposals fail
// with Unavailable and have an unknown outcome. The whole log counts as synced. Close is
// idempotent.
func (m *Member) Close() error {
	if m.stopped() {
		return nil
	}

	if m.role == leader {
		if to := m.mostAdvanced(); to != "" {
			m.transferTo(to, m.q.timing.Heartbeat*2)
		}
	}

	m.closed = true
	m.s.synced = m.s.last()

	for _, index := range sortedKeys(m.pending) {
		m.pending[index].resolve(0, errClosed("propose"))
	}

	if m.q.live[m.id] == m {
		delete(m.q.live, m.id)
	}

	m.notify()
	m.cancel()
	return nil
}

// takeSnapshots takes a snapshot whenever enough entries have been applied. It stops at the first
// error, after which the log grows until a restart.
func (m *Member) takeSnapshots() {
	taken := uint64(0)
	if m.s.snap != nil {
		taken = m.s.snap.index
	}

	due := func() bool { return m.applied > taken+uint64(m.q.timing.snapshot()) }
	for m.waitUntil(m.ctx, "", due) == nil {
		taken = m.applied
		if _, err := m.Snapshot(m.ctx); err != nil {
			return
		}
	}
}

// Snapshot implements journal.Journal (section 7). Entries are applied while the snapshot is taken,
// so the state machine's checkpoint may include entries beyond the snapshot's index. After a
// restore, applyBatch skips those entries. The log retains entries that the state machine has not
// flushed.
func (m *Member) Snapshot(ctx context.Context) (uint64, error) {
	if m.stopped() {
		return 0, errClosed("snapshot")
	}

	index := m.applied
	term, known := m.s.termAt(index)
	if m.s.snap != nil && (index <= m.s.snap.index || !known) {
		return m.s.snap.index, nil
	}

	fs := m.node.FS()
	dir := fmt.Sprintf("simjournal-snapshot-%s-%d", m.id, index)
	state, err := m.sm.Checkpoint(dir)
	if err != nil {
		return 0, err
	}

	snap := &snapshot{index: index, term: term, state: state, files: map[string][]byte{}}
	snap.members = m.membersAt(index)
	if err := readTree(fs, dir, "", snap.files); err != nil {
		return 0, err
	}
	if err := fs.RemoveAll(dir); err != nil {
		return 0, err
	}

	m.sync()
	if m.stopped() {
		return 0, errClosed("snapshot")
	}

	probeSnapshot.Reached(m.node)
	m.s.snap = snap
	limit := min(index, m.firstUnflushed()-1)
	m.s.trim(limit)
	m.notify()
	return index, ctx.Err()
}

// membersAt returns the membership as of index. A snapshot must not include later changes, which
// may still be truncated.
func (m *Member) membersAt(index uint64) []journal.Member {
	for i := index; i > m.s.trimmed; i-- {
		if e := m.s.at(i); e.members != nil {
			return e.members
		}
	}
	if m.s.snap != nil {
		return m.s.snap.members
	}
	return m.q.initial
}

// firstUnflushed returns the first entry that the state machine would need after a crash.
func (m *Member) firstUnflushed() uint64 { return m.firstDataAfter(m.sm.FlushedIndex()) }

// sendSnapshot sends the snapshot to a peer that needs compacted entries. It uses a single message
// of the full size instead of chunks.
func (m *Member) sendSnapshot(id string, p *progress, term uint64) {
	snap := m.s.snap
	bytes := smallMessage
	for name, data := range snap.files {
		bytes += len(name) + len(data)
	}

	m.send(id, "snapshot", bytes, func(f *Member) {
		ok, theirs := f.installSnapshot(term, m.id, snap)
		f.send(m.id, "snapshot answer", smallMessage, func(*Member) {
			m.handleResponse(p, term, ok, snap.index, theirs, 0)
		})
	})
}

// installSnapshot replaces a follower's state with the leader's snapshot, unless the follower has
// already committed that far. Unlike in section 7, it discards the whole log: the leader sends a
// snapshot only if the follower's log ends or diverges before the leader's first entry.
func (m *Member) installSnapshot(term uint64, from string, snap *snapshot) (ok bool, ours uint64) {
	if term < m.s.term {
		return false, m.s.term
	}

	m.leaderContact(term, from)
	if snap.index <= m.commit {
		return true, m.s.term
	}
	if m.applying.Lock(m.ctx) != nil {
		return false, m.s.term
	}
	defer m.applying.Unlock()

	if snap.index <= m.commit { // replicated through the log meanwhile
		return true, m.s.term
	}

	// Simulate the fsync of the snapshot before restoring it, so that a crash cannot leave the
	// state machine ahead of the log.
	m.sync()
	if m.stopped() {
		return false, m.s.term
	}

	probeInstalled.Reached(m.node)
	m.s.snap = snap
	m.s.log = nil
	m.s.trimmed = snap.index
	m.s.trimmedTerm = snap.term
	m.s.synced = snap.index
	m.s.scanned, m.s.changed = snap.index, nil
	m.truncations++
	m.commit, m.applied = snap.index, snap.index
	if err := m.restore(snap); err != nil {
		panic(fmt.Sprintf("simjournal: restore a snapshot: %v", err)) // the file system is in memory
	}

	m.lastContact = m.now()
	m.notify()
	return true, m.s.term
}

// restore writes a snapshot's files to a directory and passes the directory to the state machine,
// which takes ownership of it. Files left by a crash are overwritten by the next restore.
func (m *Member) restore(snap *snapshot) error {
	fs := m.node.FS()
	dir := fmt.Sprintf("simjournal-restore-%s-%d", m.id, snap.index)
	for _, name := range slices.Sorted(maps.Keys(snap.files)) {
		path := fs.PathJoin(dir, name)
		if err := fs.MkdirAll(fs.PathDir(path), 0o755); err != nil {
			return err
		}

		f, err := fs.Create(path, vfs.WriteCategoryUnspecified)
		if err != nil {
			return err
		}

		// Copy the data, because the snapshot is shared with the leader and an in-memory file
		// system may modify its argument (Pebble's does under the race detector).
		if _, err := f.Write(slices.Clone(snap.files[name])); err != nil {
			return err
		}
		if err := f.Sync(); err != nil {
			return err
		}
		if err := f.Close(); err != nil {
			return err
		}
	}

	if len(snap.files) == 0 {
		if err := fs.MkdirAll(dir, 0o755); err != nil {
			return err
		}
	}
	return m.sm.Restore(dir)
}

// readTree reads all files below dir.
func readTree(fs vfs.FS, dir, below string, into map[string][]byte) error {
	names, err := fs.List(fs.PathJoin(dir, below))
	if err != nil {
		return err
	}

	for _, name := range names {
		path := fs.PathJoin(below, name)
		info, err := fs.Stat(fs.PathJoin(dir, path))
		if err != nil {
			return err
		}

		if info.IsDir() {
			if err := readTree(fs, dir, path, into); err != nil {
				return err
			}
			continue
		}

		f, err := fs.Open(fs.PathJoin(dir, path))
		if err != nil {
			return err
		}

		data, err := io.ReadAll(f)
		_ = f.Close()
		if err != nil {
			return err
		}
		into[path] = data
	}
	return nil
}
