package mounter

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/statedir"
	"github.com/forebay/forebay/system/host/trust"
)

// store is the mounter's state directory, which has these entries:
//
//	lock              held by the running mounter
//	forebay.yaml      the daemons' configuration, which the caller of Run maintains
//	volumes/KEY.json  the Status of a volume
//	staging/KEY       the staging directory of a volume
//	bind/*            temporary mount points
//
// Records are not synced to the disk, because they are useless after a reboot.
type store struct {
	dir  string
	lock *os.File
	log  *slog.Logger

	mu      sync.Mutex
	daemons map[string]int // the number of FUSE daemons that use each staging directory
}

// openStore locks dir, and cleans up after the previous mounter.
func openStore(dir string, log *slog.Logger) (s *store, err error) {
	for _, name := range []string{".", "volumes", "staging", "bind"} {
		if err == nil {
			err = trust.MakeDir(filepath.Join(dir, name), 0o700)
		}
	}

	s = &store{log: log, daemons: make(map[string]int)}
	if err == nil {
		statedir.MarkTree(dir)
		s.dir, err = filepath.Abs(dir)
	}
	if err == nil {
		s.dir, err = filepath.EvalSymlinks(s.dir) // The mount table has resolved paths.
	}
	if err == nil {
		s.lock, err = os.OpenFile(filepath.Join(dir, "lock"), os.O_CREATE|os.O_RDWR, 0o600)
	}
	if err != nil {
		return nil, dfs.Errorf(dfs.Unavailable, "start the mounter", dir,
			"%v: set --state-dir to a writable directory", err)
	}

	if err := syscall.Flock(int(s.lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		s.close()
		return nil, dfs.Errorf(dfs.Unavailable, "start the mounter", dir,
			"cannot lock the state directory (%v): stop the other mounter", err)
	}

	for _, path := range s.list("bind") {
		_ = errors.Join(unmountAll(path, true), syscall.Rmdir(path)) // A leftover does no harm.
	}

	for _, path := range s.list("staging") {
		s.cleanStagingDir(path)
	}
	return s, nil
}

func (s *store) close() { _ = s.lock.Close() }

// list returns the paths in a subdirectory.
func (s *store) list(name string) (paths []string) {
	entries, _ := os.ReadDir(filepath.Join(s.dir, name)) // openStore has created the directory.
	for _, e := range entries {
		paths = append(paths, filepath.Join(s.dir, name, e.Name()))
	}
	return paths
}

// key returns a file name for a volume ID, which can be any string.
func key(id string) string {
	sum := sha256.Sum256([]byte(id))
	return fmt.Sprintf("%x", sum[:16])
}

func (s *store) recordPath(id string) string { return filepath.Join(s.dir, "volumes", key(id)+".json") }

// load returns all records. It removes those that a crash has left incomplete.
func (s *store) load() (records []Status, err error) {
	for _, path := range s.list("volumes") {
		text, err := os.ReadFile(path)
		if err != nil {
			return nil, err
		}
		var record Status
		if json.Unmarshal(text, &record) == nil && path == s.recordPath(record.ID) && record.Point != "" {
			records = append(records, record)
		} else if err := os.Remove(path); err != nil {
			return nil, err
		}
	}
	return records, nil
}

// save replaces a record atomically.
func (s *store) save(record Status) error {
	path := s.recordPath(record.ID)
	text, err := json.Marshal(record)
	if err == nil {
		err = os.WriteFile(path+".tmp", text, 0o600)
	}
	if err == nil {
		err = os.Rename(path+".tmp", path)
	}
	return err
}

func (s *store) remove(id string) error {
	if err := os.Remove(s.recordPath(id)); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}

// volumeFile is the file in a staging directory that tells an operator the ID of its volume.
const volumeFile = "volume"

// acquireStagingDir returns the staging directory for a FUSE daemon, which the caller must pass to
// releaseStagingDir. All daemons of a volume get the same one, so that the unsent files of earlier
// daemons count against the volume's staging space.
func (s *store) acquireStagingDir(id string) (string, error) {
	dir := filepath.Join(s.dir, "staging", key(id))
	s.mu.Lock()
	s.daemons[dir]++
	s.mu.Unlock()

	err := os.MkdirAll(dir, 0o700)
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, volumeFile), []byte(id+"\n"), 0o600)
	}
	if err != nil {
		s.releaseStagingDir(dir)
		return "", err
	}
	return dir, nil
}

// releaseStagingDir cleans dir unless another daemon uses it. A volume can be mounted again while
// its previous daemon is still uploading.
func (s *store) releaseStagingDir(dir string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.daemons[dir]--
	if s.daemons[dir] == 0 {
		delete(s.daemons, dir)
		s.cleanStagingDir(dir)
	}
}

// cleanStagingDir removes a staging directory that no daemon uses, unless it holds data.
func (s *store) cleanStagingDir(dir string) {
	entries, _ := os.ReadDir(dir) // After an error, the directory stays.
	kept := 0
	for _, e := range entries {
		info, err := e.Info()
		empty := err == nil && info.Size() == 0
		unused := empty && (strings.HasSuffix(e.Name(), ".staged") || statedir.IsMarker(e.Name()))
		if unused || strings.HasPrefix(e.Name(), "session-") || strings.HasPrefix(e.Name(), "claim-") {
			_ = os.Remove(filepath.Join(dir, e.Name()))
		} else if e.Name() != volumeFile {
			kept++
		}
	}

	if kept > 0 {
		s.log.Warn("a staging directory holds writes that did not reach the cluster; copy or remove them",
			"directory", dir, "files", kept)
		return
	}
	_ = errors.Join(os.Remove(filepath.Join(dir, volumeFile)), syscall.Rmdir(dir)) // The next mounter retries.
}
