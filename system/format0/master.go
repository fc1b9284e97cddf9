package format0

import (
	"errors"
	"log/slog"
	"os"
	"strconv"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/format"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/disk"
	"github.com/forebay/forebay/system/journal"
	"github.com/forebay/forebay/system/journal/raftjournal"
	"github.com/forebay/forebay/system/master/inodestore"
)

// Names in the directory of an inode store, which also has numbered databases.
const (
	storeLockName    = "LOCK"
	storeCurrentName = "CURRENT"
)

// batchBytes is the size of the batches in which a snapshot is converted.
const batchBytes = 1 << 20

// Master has the directories of a stopped master.
type Master struct {
	Host        host.Host
	JournalDir  string
	MetadataDir string
	Log         *slog.Logger
	// Accept allows a conversion that makes Changes.
	Accept bool
	// Remedy says how to accept them. The default names the command that does.
	Remedy string
}

// Convert converts the directories if they have format 0, and returns the changes that this made.
// It returns UnsupportedFeature, and changes nothing, if they have an unknown format, or if the
// changes are not accepted.
//
// Only the journal is converted. The inode store is removed, and the master rebuilds it from there.
func (m Master) Convert() (Changes, error) {
	fs := disk.Of(m.Host)
	if err := format.Check(fs, m.JournalDir, m.MetadataDir); err != nil {
		return Changes{}, err
	}

	current := format.IsMarked(fs, m.JournalDir) && !raftjournal.IsRewriting(fs, m.JournalDir)
	if current || !raftjournal.HasLog(fs, m.JournalDir) {
		return Changes{}, nil
	}

	stopped, err := raftjournal.OpenStopped(m.Host, m.JournalDir, m.Log)
	if err != nil {
		return Changes{}, err
	}

	c := &conversion{Master: m, fs: fs, journal: stopped}
	switch err := errors.Join(c.run(), stopped.Close()); {
	case err == nil, dfs.KindOf(err) != dfs.Unknown:
		return c.changes, err
	case disk.IsFull(err):
		return Changes{}, dfs.Errorf(dfs.NoSpace, "convert", m.JournalDir, "%v: free some space, and start again", err)
	default:
		return Changes{}, dfs.Errorf(dfs.Unavailable, "convert", m.JournalDir, "%v", err)
	}
}

type conversion struct {
	Master
	survey
	fs      vfs.FS
	journal *raftjournal.Stopped
}

func (c *conversion) run() error {
	if _, err := c.fs.Stat(c.fs.PathJoin(c.MetadataDir, storeLockName)); err == nil {
		lock, err := disk.LockDir(c.fs, c.MetadataDir, storeLockName)
		if err != nil {
			return dfs.Errorf(dfs.Unavailable, "open inode store", c.MetadataDir,
				"another process uses this directory: stop it, or give this master a directory of its own; %v", err)
		}
		defer func() { _ = lock.Close() }()
	}

	if !c.journal.Committed() {
		if old, err := c.isFormat0(); err != nil || !old {
			return err
		}
		if err := c.rewrite(); err != nil {
			return err
		}
	}

	if err := c.removeStore(); err != nil {
		return err
	}
	if err := c.journal.Install(); err != nil {
		return err
	}

	format.Mark(c.fs, c.JournalDir)
	c.Log.Info("converted the master's state from format 0", "dir", c.JournalDir)
	return nil
}

// databases returns the directories of the inode store's databases.
func (c *conversion) databases() (dirs []string, _ error) {
	names, err := c.fs.List(c.MetadataDir)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}

	for _, name := range names {
		if _, err := strconv.ParseUint(name, 10, 64); err == nil {
			dirs = append(dirs, c.fs.PathJoin(c.MetadataDir, name))
		}
	}
	return dirs, err
}

var errFound = errors.New("found the cluster's identity")

// isFormat0 looks for the cluster's identity, which a leader logs before it serves any request.
// Without one, there is nothing that the formats encode differently.
func (c *conversion) isFormat0() (bool, error) {
	dirs, err := c.databases()
	if err != nil {
		return false, err
	}
	if dir, _ := c.journal.Snapshot(); dir != "" {
		dirs = append([]string{dir}, dirs...)
	}

	var identity []byte
	for _, dir := range dirs {
		// Whatever reads a damaged database next reports that.
		if s, err := openState(c.fs, dir, true); err == nil {
			identity, _ = s.get(recordKey(inodestore.TableMeta, []byte(metaIdentity)))
			_ = s.db.Close()
		}
		if identity != nil {
			return len(identity) == identityBytes, nil
		}
	}

	err = c.journal.Entries(func(logged journal.Entry) error {
		e, _ := decodeEntry(logged.Data)
		for _, e := range e.effects {
			if e.kind == putRecord && e.table == inodestore.TableMeta && string(e.key) == metaIdentity {
				identity = e.value
				return errFound
			}
		}
		return nil
	})
	if errors.Is(err, errFound) {
		return len(identity) == identityBytes, nil
	}
	return false, err
}

func (c *conversion) rewrite() error {
	c.Log.Info("examining a master's state of format 0", "dir", c.JournalDir)
	if err := c.surveyLatest(); err != nil {
		return err
	}
	if err := c.checkChanges(); err != nil {
		return err
	}
	return c.journal.Rewrite(c.convertCheckpoint, c.targets.convertEntry)
}

// surveyLatest surveys a temporary copy of the state after the last entry.
func (c *conversion) surveyLatest() (err error) {
	dir := c.journal.Scratch("latest")
	if err := c.journal.LinkSnapshot(dir); err != nil {
		return err
	}

	c.state, err = openState(c.fs, dir, false)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.db.Close()) }()

	_, applied := c.journal.Snapshot()
	err = c.journal.Entries(func(e journal.Entry) error {
		if e.Index <= applied {
			return nil
		}
		return c.apply(e)
	})
	if err != nil {
		return err
	}

	c.targets = linkTargets{}
	return c.each(c.visit)
}

// checkChanges returns the refusal of a state that cannot be converted as it is.
func (c *conversion) checkChanges() error {
	if c.changes.Count == 0 {
		return nil
	}

	// The target of a link depends on where the log ends, and all masters must choose the same one.
	mayDiffer, err := c.journal.MayDiffer()
	remedy := c.Remedy
	switch {
	case err != nil:
		return err
	case mayDiffer && len(c.targets) > 0:
		remedy = "take a backup with it, and restore that on every master with 'forebay admin restore --convert'"
	case c.Accept:
		return nil
	case remedy == "":
		remedy = "accept the changes with 'forebay admin convert " + c.JournalDir + " " + c.MetadataDir + "'"
	}

	return dfs.Errorf(dfs.UnsupportedFeature, "convert", c.JournalDir,
		"this state of format 0 uses unsupported features, and was left unchanged:\n%v"+
			"remove these with the build that wrote it, or %s", c.changes, remedy)
}

// convertCheckpoint writes the journal's snapshot to dir, in format 1.
func (c *conversion) convertCheckpoint(dir string) (err error) {
	from, index := c.journal.Snapshot()
	old, err := openState(c.fs, from, true)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, old.db.Close()) }()

	store, err := inodestore.OpenPebble(c.Host, c.journal.Scratch("converted"),
		inodestore.Options{Logger: c.Log, InodeCacheBytes: 1 << 20, BlockCacheBytes: 1 << 20})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, store.Close()) }()

	var batch []effect
	size := 0
	err = old.each(func(key, value []byte) error {
		e := effectOf(key, value)
		if kept, err := c.targets.convertEffect(&e); err != nil || !kept {
			return err
		}

		batch = append(batch, e)
		size += len(key) + len(value)
		if size < batchBytes {
			return nil
		}

		// Only the last batch has the index, because a store flushes nothing that keeps its index.
		err := putAll(store, 0, batch)
		batch, size = nil, 0
		return err
	})
	if err != nil {
		return err
	}

	if err := putAll(store, index, batch); err != nil {
		return err
	}
	_, err = store.Checkpoint(dir)
	return err
}

// effectOf returns the effect that puts a copy of a database's key and value.
func effectOf(key, value []byte) effect {
	value = append([]byte{}, value...)
	if key[0] == prefixInode {
		parent, name := splitInodeKey(key)
		return effect{kind: putInode, owner: uint64(parent), key: []byte(name), value: value}
	}
	return effect{kind: putRecord, table: inodestore.Table(key[0]), key: append([]byte{}, key[1:]...), value: value}
}

func putAll(store inodestore.Store, index uint64, puts []effect) error {
	return store.Apply(index, func(b inodestore.Batch) {
		for _, e := range puts {
			if e.kind == putInode {
				b.PutInodeRecord(dfs.InodeID(e.owner), string(e.key), e.value)
			} else {
				b.PutRecord(e.table, e.key, e.value)
			}
		}
	})
}

// removeStore durably empties the inode store.
func (c *conversion) removeStore() error {
	dirs, err := c.databases()
	if err != nil {
		return err
	}

	for _, name := range append(dirs, c.fs.PathJoin(c.MetadataDir, storeCurrentName)) {
		if err := c.fs.RemoveAll(name); err != nil {
			return err
		}
	}

	if err := disk.SyncDir(c.fs, c.MetadataDir); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}
