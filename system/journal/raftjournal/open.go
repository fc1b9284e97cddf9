package raftjournal

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/hashicorp/raft"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/journal"
)

// background is for waits that end with the journal itself.
var background = context.Background()

// What a journal's directory has.
const (
	lockFileName     = "LOCK"
	logDirName       = "log"
	snapshotsDirName = "snapshots"
)

// Open starts this member over sm, which comes with whatever it had flushed. It restores sm from the newest snapshot if
// that is newer, and returns before there is a leader; the log's entries arrive as the quorum confirms them. Errors:
// dfs.Unavailable when another process has the directory or the address, dfs.Corrupted when log, snapshot and state do
// not fit together or cannot be read.
// On an error nothing is left open and sm may be closed; otherwise the caller ends with Close, before it closes
// sm.
func Open(config Config, sm journal.StateMachine) (*Journal, error) {
	if err := config.setDefaults(); err != nil {
		return nil, err
	}
	j := &Journal{
		config:  config,
		host:    config.Host,
		fs:      fileSystem{config.Host.FS()},
		logger:  raftLogger(config.Logger),
		sm:      sm,
		slots:   host.NewSemaphore(config.Host, MaxInFlight),
		waiting: make(map[*pending]struct{}),
		changed: config.Host.NewEvent(),
		notify:  make(chan bool),
		stopped: config.Host.NewEvent(),
		proofs:  newProofs(config.Host),

		changing: host.NewMutex(config.Host),
	}
	j.fsm = &fsm{journal: j, sm: sm}
	j.ctx, j.cancel = j.host.WithCancel(background)
	if err := j.open(); err != nil {
		j.cancel()
		return nil, errors.Join(err, j.closeDisk())
	}
	// From here on an entry that cannot be read stops the member; until here it is an error of Open.
	j.running.Store(true)
	j.host.Go("journal leadership", j.watchLeadership)
	j.host.Go("journal trim", j.trimLoop)
	if err := j.checkPeers(openCheckLimit); err != nil {
		return nil, errors.Join(err, j.stop(err))
	}
	j.host.Go("journal bootstrap", j.admission.bootstrapLoop)
	j.host.Go("journal peer check", j.peerCheckLoop)
	j.host.Go("journal step down", j.stepDownLoop)
	return j, nil
}

// open takes what the journal owns, from the outside in: the directory's lock before anything in it is read, then log and
// snapshots, and Raft last, once INV-1 of the package holds. After an error the caller gives all of it back (closeDisk).
func (j *Journal) open() error {
	if err := j.openDisk(); err != nil {
		return err
	}
	if err := j.recover(); err != nil {
		return err
	}
	if err := j.loadIdentity(); err != nil {
		return err
	}
	return j.startRaft()
}

// openDisk locks the directory, opens the log and the snapshots, and checks whose they are.
func (j *Journal) openDisk() error {
	if err := checkRestored(j.fs, j.config.Dir); err != nil {
		return err
	}
	if err := j.lockDir(); err != nil {
		return err
	}
	if err := j.openLog(); err != nil {
		return err
	}
	var err error
	if j.snapshots, err = openSnapshots(j.host, j.fs, j.fs.PathJoin(j.config.Dir, snapshotsDirName)); err != nil {
		return err
	}
	j.log.covered = func() uint64 {
		if snap := j.snapshots.newest(); snap != nil {
			return snap.description.Raft.Index
		}
		return 0
	}
	return j.checkIdentity()
}

// lockDir makes the directory, if it is new, and takes it.
func (j *Journal) lockDir() (err error) {
	dir := j.config.Dir
	if err := host.MakePrivateDir(j.fs.FS, dir); err != nil {
		return diskError(err, "open journal", dir)
	}
	if err := j.fs.syncDir(j.fs.PathDir(dir)); err != nil {
		return diskError(err, "open journal", dir)
	}
	j.lock, err = j.fs.Lock(j.fs.PathJoin(dir, lockFileName))
	if err != nil {
		return &dfs.Error{Kind: dfs.Unavailable, Op: "open journal", Path: dir, Err: err, Detail: "another process has " +
			"this directory: stop it, or give this member a directory of its own; " + err.Error()}
	}
	return nil
}

// openLog opens the log, or makes it in a new directory. The folder of snapshots is made after it: where that is and the log is not,
// the log was lost, with the terms in which this member voted, and nobody may take it for a new member that had none.
func (j *Journal) openLog() (err error) {
	dir := j.fs.PathJoin(j.config.Dir, logDirName)
	if j.fs.exists(j.fs.PathJoin(j.config.Dir, snapshotsDirName)) && !j.fs.exists(j.fs.PathJoin(dir, metaFileName)) {
		return corruptedError("open journal", j.config.Dir, "its log is gone (%s)", dir)
	}
	if j.log, err = openLog(j.host, j.fs, dir, j.config.SegmentBytes, j.logger); err != nil {
		return err
	}
	return j.log.firstOpen(len(j.config.Peers), uint64(min(1, len(j.config.Peers)))) // peers begin with an entry that lists them
}

// recover establishes INV-1 of the package: state, snapshot and log make one chain, and every entry of it can be read.
// It runs before Raft does, and may be cut off and run again. The snapshot is restored only when the state is older, so that a usual start
// copies nothing, whatever the size of the namespace.
func (j *Journal) recover() error {
	snap := j.snapshots.newest()
	if snap != nil && snap.description.StateIndex > j.sm.AppliedIndex() {
		if err := j.fsm.restore(j.snapshots, snap); err != nil {
			return err
		}
	}
	// Without a snapshot the log has to begin with the first entry.
	covered := uint64(0)
	if snap != nil {
		covered = snap.description.Raft.Index
	}
	first, err := j.log.FirstIndex()
	if err != nil {
		return diskError(err, "open journal", j.config.Dir)
	}
	last, err := j.log.LastIndex()
	if err != nil {
		return diskError(err, "open journal", j.config.Dir)
	}
	if last > 0 && last < covered {
		// A crash came between a snapshot from the leader and the removal of the log that it replaces. The log cannot be
		// continued behind a gap.
		if err := j.log.DeleteRange(first, last); err != nil {
			return err
		}
		first, last = 0, 0
	}
	return j.checkChain(first, last, covered)
}

// checkChain refuses a log that does not continue the snapshot, or ends before what the state has. It reads every entry
// above the snapshot once: a start costs that much, and in return no damaged entry is met later, when this member may lead.
func (j *Journal) checkChain(first, last, covered uint64) error {
	dir := j.config.Dir
	if first > covered+1 {
		return corruptedError("open journal", dir, "the log begins at entry %d, the newest snapshot ends at %d", first, covered)
	}
	// The state may be ahead of the snapshot's index by what was applied while it was taken, so only the log's end counts.
	if applied := j.sm.AppliedIndex(); applied > max(last, covered) {
		if snap := j.snapshots.newest(); snap == nil || applied > snap.description.StateIndex {
			return corruptedError("open journal", dir, "the state has entry %d, but log and snapshots end at %d: entries "+
				"that were acknowledged are missing", applied, max(last, covered))
		}
	}
	for index := max(covered+1, first); index <= last; index++ {
		var l raft.Log
		if err := j.log.GetLog(index, &l); err != nil {
			return corruptedError("open journal", dir, "entry %d cannot be read: %v", index, err)
		}
		j.log.appended.Add(int64(logBytes(&l)))
	}
	return nil
}

// startRaft starts the library, whose panics at the start are errors to us.
func (j *Journal) startRaft() (err error) {
	defer func() {
		if r := recover(); r != nil {
			err = corruptedError("start raft", j.config.Dir, "%v", r)
		}
	}()
	j.vigil = newVigil(j)
	if j.transport, err = listen(&j.config, j.logger, j.admission); err != nil {
		return err
	}
	waited, err := j.admission.foundAlone()
	if err != nil {
		return errors.Join(err, j.transport.Close())
	}
	rc := j.config.raft()
	rc.Logger = j.logger
	rc.NotifyCh = j.notify
	stable := &stableStore{host: j.host, ctx: j.ctx, meta: j.log.meta, logger: j.logger, synced: j.adaptElectionTimeout}
	if err := j.bootstrap(rc, stable); err != nil {
		return errors.Join(diskError(err, "bootstrap", j.config.Dir), j.transport.Close())
	}
	transport, received, err := j.transportFor(stable)
	if err == nil {
		j.raft, err = raft.NewRaft(rc, j.fsm, logReader{j.log, j}, stable, j.snapshots, transport)
	}
	if err != nil {
		return errors.Join(corruptedError("start raft", j.config.Dir, "%v", err), j.transport.Close())
	}
	j.vigil.start(received)
	if waited { // The wait has taken the place of the first election timeout.
		j.host.Go("journal campaign", j.vigil.campaign)
	}
	return nil
}

// bootstrap writes the first quorum into a new directory. Each member of it writes the same one, so it does not matter who
// starts first, and a directory that has anything is left alone: its log knows the quorum better than the configuration.
// A member that joins a quorum later comes without peers, and waits until a leader adds it.
// No election follows until the members have agreed that the cluster is new (admission.mayFound).
func (j *Journal) bootstrap(rc *raft.Config, stable raft.StableStore) error {
	exists, err := raft.HasExistingState(j.log, stable, j.snapshots)
	switch {
	case err != nil || len(j.config.Peers) == 0:
		return err
	case len(j.config.Peers) == 1 && !j.admission.identity().Founder:
		return nil // A leader has contacted this member, so it is not alone after all.
	case exists:
		return j.finishBootstrap(stable)
	}
	return raft.BootstrapCluster(rc, j.log, stable, j.snapshots, j.transport, j.config.quorum())
}

// finishBootstrap writes the first entry where a crash came before it. Raft bootstraps in two steps: it saves term 1, and then appends
// the entry that lists the quorum. With the first alone it takes the member for one that has begun, which without a list of
// members never stands for election: a lone master, or a quorum in one rack that lost its power, would wait for ever.
//
// Writing the entry is safe even if others have begun meanwhile. Whoever stands for election or votes has a term of at least 2, so
// this member has done neither, and each founder's first entry is the same.
func (j *Journal) finishBootstrap(stable raft.StableStore) error {
	term, err := stable.GetUint64([]byte("CurrentTerm")) // Raft's own key
	if err != nil || term != 1 || j.snapshots.newest() != nil {
		return err
	}
	if last, err := j.log.LastIndex(); err != nil || last > 0 {
		return err
	}
	return j.log.StoreLog(&raft.Log{Index: 1, Term: 1, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(j.config.quorum())})
}

// closeDisk gives back what open took. The lock goes last: the next owner may start as soon as it is free.
func (j *Journal) closeDisk() error {
	var err error
	if j.log != nil {
		err = j.log.close()
	}
	if j.lock != nil {
		err = errors.Join(err, j.lock.Close())
	}
	if err != nil {
		return fmt.Errorf("close journal %s: %w", j.config.Dir, err)
	}
	return nil
}

var _ io.Closer = (*Journal)(nil)
