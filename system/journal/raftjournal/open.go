package raftjournal

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/hashicorp/raft"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/disk"
	"github.com/forebay/forebay/system/journal"
)

// background is the context for waits that only the journal's shutdown ends.
var background = context.Background()

// Names in a journal directory.
const (
	lockFileName     = "LOCK"
	logDirName       = "log"
	snapshotsDirName = "snapshots"
)

// Open starts a member. sm holds the state that it last flushed; Open restores the newest snapshot
// if that is more recent. It returns before a leader is elected, and the log is replayed as its
// entries are found to be committed. The caller must close the Journal before closing sm.
//
// Open returns dfs.Unavailable if another process holds the directory or the address, and
// dfs.Corrupted if the log, snapshot and state are inconsistent or unreadable. After an error
// nothing is left open.
func Open(config Config, sm journal.StateMachine) (*Journal, error) {
	if err := config.setDefaults(); err != nil {
		return nil, err
	}

	j := &Journal{
		config:  config,
		host:    config.Host,
		fs:      fileSystem{disk.Of(config.Host)},
		logger:  raftLogger(config.Logger),
		sm:      sm,
		slots:   host.NewSemaphore(config.Host, MaxInFlight),
		waiting: make(map[*pending]struct{}),
		changed: config.Host.NewEvent(),
		notify:  make(chan bool),
		stopped: config.Host.NewEvent(),
		checks:  newLeaderChecks(config.Host),

		membershipMu: host.NewMutex(config.Host),
		watchdog:     disk.NewWatchdog(config.Host, config.Timing.Stall),
	}

	j.fsm = &fsm{journal: j, sm: sm}
	j.ctx, j.cancel = j.host.WithCancel(background)
	if err := j.open(); err != nil {
		j.cancel()
		return nil, errors.Join(err, j.closeDisk())
	}

	// From here on, an unreadable entry stops the member instead of failing Open.
	j.running.Store(true)
	j.host.Go("journal leadership", j.watchLeadership)
	j.host.Go("journal trim", j.trimLoop)
	if err := j.checkPeers(openCheckLimit); err != nil {
		return nil, errors.Join(err, j.stop(err))
	}

	j.host.Go("journal bootstrap", j.admission.bootstrapLoop)
	j.host.Go("journal peer check", j.peerCheckLoop)
	j.host.Go("journal step down", j.stepDownLoop)
	j.host.Go("journal disk check", j.diskCheckLoop)
	j.host.Go("journal stall check", j.stallLoop)

	// The only voter has no leader to wait for. A campaign also deposes a member that Raft's timer
	// has elected meanwhile, so it must begin before the caller can propose anything.
	if voters := j.voters(); len(voters) == 1 && voters[0].ID == config.ID && j.raft.State() == raft.Follower {
		j.detector.campaign()
	}
	return j, nil
}

// open opens the directory, recovers the state, and starts Raft. After an error the caller must
// call closeDisk.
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

	j.checkDisk()
	return j.startRaft()
}

// openDisk locks the directory, opens the log and the snapshots, and checks their identity.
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
	j.snapshots, err = openSnapshots(j.host, j.fs, j.fs.PathJoin(j.config.Dir, snapshotsDirName))
	if err != nil {
		return err
	}

	j.log.snapshotIndex = func() uint64 {
		if snap := j.snapshots.newest(); snap != nil {
			return snap.manifest.Raft.Index
		}
		return 0
	}
	return j.checkIdentity()
}

// lockDir creates the directory if necessary and locks it.
func (j *Journal) lockDir() (err error) {
	dir := j.config.Dir
	if err := disk.MakePrivateDir(j.fs.FS, dir); err != nil {
		return diskError(err, "open journal", dir)
	}
	if err := j.fs.syncDir(j.fs.PathDir(dir)); err != nil {
		return diskError(err, "open journal", dir)
	}

	j.lock, err = disk.LockDir(j.fs, dir, lockFileName)
	if err != nil {
		return &dfs.Error{
			Kind: dfs.Unavailable, Op: "open journal", Path: dir, Err: err, Detail: "another process has " +
				"this directory: stop it, or give this member a directory of its own; " + err.Error(),
		}
	}

	j.fs = fileSystem{j.lock.FS()}
	return nil
}

// openLog opens or creates the log. The snapshot directory is created after the log, so finding it
// without a log means that the log and this member's votes were lost. Such a member must not start
// as a new one.
func (j *Journal) openLog() (err error) {
	dir := j.fs.PathJoin(j.config.Dir, logDirName)
	if j.fs.exists(j.fs.PathJoin(j.config.Dir, snapshotsDirName)) && !j.fs.exists(j.fs.PathJoin(dir, metaFileName)) {
		return corruptedError("open journal", j.config.Dir, "its log is missing (%s)", dir)
	}

	files := fileSystem{j.config.Reserve.FS(j.fs.FS, func(string) bool { return true })}
	j.log, err = openLog(j.host, files, dir, j.config.SegmentBytes, j.logger)
	if err != nil {
		return err
	}
	// Initial members begin with the configuration entry at index 1.
	return j.log.markLearner(len(j.config.Peers), uint64(min(1, len(j.config.Peers))))
}

// recover establishes the recovery chain invariant (see the package comment) before Raft starts. It
// can be interrupted and repeated. It restores the snapshot only if the state is older, so a normal
// start copies nothing.
func (j *Journal) recover() error {
	snap := j.snapshots.newest()
	if snap != nil && snap.manifest.StateIndex > j.sm.AppliedIndex() {
		if err := j.fsm.restore(j.snapshots, snap); err != nil {
			return err
		}
	}

	// Without a snapshot, the log must begin at index 1.
	covered := uint64(0)
	if snap != nil {
		covered = snap.manifest.Raft.Index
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
		// The member crashed after installing a snapshot but before deleting the old log, which
		// cannot be continued after a gap.
		if err := j.log.DeleteRange(first, last); err != nil {
			return err
		}
		first, last = 0, 0
	}
	return j.checkChain(first, last, covered)
}

// checkChain returns an error if the log does not continue the snapshot or ends before the applied
// index. It also reads every entry after the snapshot, so that damage is found before this member
// can lead.
func (j *Journal) checkChain(first, last, covered uint64) error {
	dir := j.config.Dir
	if first > covered+1 {
		return corruptedError("open journal", dir, "the log begins at entry %d, the newest snapshot ends at %d",
			first, covered)
	}

	// The snapshot's state may be ahead of its Raft index, so check StateIndex too.
	if applied := j.sm.AppliedIndex(); applied > max(last, covered) {
		if snap := j.snapshots.newest(); snap == nil || applied > snap.manifest.StateIndex {
			return corruptedError("open journal", dir,
				"the state has entry %d, but log and snapshots end at %d: entries "+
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

// startRaft starts Raft, converting its startup panics to errors.
func (j *Journal) startRaft() (err error) {
	defer func() {
		if r := recover(); r != nil {
			err = corruptedError("start raft", j.config.Dir, "%v", r)
		}
	}()

	j.detector = newFailureDetector(j)
	j.transport, err = listen(&j.config, j.logger, j.admission)
	if err != nil {
		return err
	}

	if err := j.admission.bootstrapAlone(); err != nil {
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
		j.raft, err = raft.NewRaft(rc, j.fsm, guardedLog{j.log, j}, stable, j.snapshots, transport)
	}
	if err != nil {
		return errors.Join(corruptedError("start raft", j.config.Dir, "%v", err), j.transport.Close())
	}

	j.detector.start(received)
	return nil
}

// bootstrap writes the initial configuration to a new directory. All initial members write the same
// one, so their start order does not matter. It does nothing if the directory has Raft state, or if
// the member has no peers and waits to be added. No election takes place until the members agree
// that the cluster is new (see admission.checkBootstrap).
func (j *Journal) bootstrap(rc *raft.Config, stable raft.StableStore) error {
	exists, err := raft.HasExistingState(j.log, stable, j.snapshots)
	switch {
	case err != nil || len(j.config.Peers) == 0:
		return err
	case len(j.config.Peers) == 1 && !j.admission.identity().Creator:
		return nil // A leader has contacted this member, so it is not alone after all.
	case exists:
		return j.finishBootstrap(stable)
	}
	return raft.BootstrapCluster(rc, j.log, stable, j.snapshots, j.transport, j.config.initialConfiguration())
}

// finishBootstrap completes a bootstrap that was interrupted by a crash. Raft first saves term 1
// and then appends the configuration entry. A member with only the term counts as initialized but
// never campaigns, so a cluster whose members all crashed there would hang.
//
// Appending the entry is safe even if others have started. Campaigning or voting raises the term to
// at least 2, so this member has done neither, and the entry is the same on all initial members.
func (j *Journal) finishBootstrap(stable raft.StableStore) error {
	term, err := stable.GetUint64([]byte("CurrentTerm")) // Raft's own key
	if err != nil || term != 1 || j.snapshots.newest() != nil {
		return err
	}
	if last, err := j.log.LastIndex(); err != nil || last > 0 {
		return err
	}
	return j.log.StoreLog(&raft.Log{
		Index: 1, Term: 1, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(j.config.initialConfiguration()),
	})
}

// closeDisk closes the log and then releases the directory lock.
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
