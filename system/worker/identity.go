package worker

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/disk"
	"github.com/forebay/forebay/system/worker/tier"
)

// Files in a worker's directory.
const (
	idFile   = "worker.id"
	lockFile = "worker.lock"
)

// loadIdentity locks the worker's directory and returns the worker ID, which it generates at the
// first start. It takes the lock first so that two processes cannot each generate an ID. The caller
// must close the lock when the worker stops.
func loadIdentity(h host.Host, dir string) (id dfs.WorkerID, lock *disk.Lock, err error) {
	const op = "start worker"
	fs := disk.Of(h)
	if err := disk.MakePrivateDir(fs, dir); err != nil {
		return "", nil, tier.Convert(err, op, dir)
	}

	// Sync the parent, or a power loss could remove the directory and the worker would restart with
	// a new ID. This is best effort because the parent may not be readable.
	_ = disk.SyncDir(fs, fs.PathDir(dir))
	lock, err = disk.LockDir(fs, dir, lockFile)
	if err != nil {
		return "", nil, dfs.Errorf(dfs.Unavailable, op, dir,
			"the directory is in use (%v): stop the other worker, or give this one a directory of its own", err)
	}

	fs = lock.FS()
	id, err = readID(fs, fs.PathJoin(dir, idFile))
	if errors.Is(err, os.ErrNotExist) {
		id = dfs.WorkerID(fmt.Sprintf("worker-%016x", h.Rand().Uint64()))
		err = replaceSmallFile(fs, dir, idFile, []byte(id+"\n"))
	}
	if err != nil {
		_ = lock.Close()
		return "", nil, tier.Convert(err, op, dir)
	}
	return id, lock, nil
}

// readID reads the worker ID. If the file has other content, readID returns Corrupted and leaves
// the file unchanged, because with a new ID the master would no longer associate the worker with
// its blocks.
func readID(fs vfs.FS, path string) (dfs.WorkerID, error) {
	f, err := fs.Open(path)
	if err != nil {
		return "", err
	}
	defer func() { _ = f.Close() }()

	text, err := io.ReadAll(io.LimitReader(f, 256))
	id := strings.TrimSpace(string(text))
	if err == nil && !strings.HasPrefix(id, "worker-") {
		err = dfs.Errorf(dfs.Corrupted, "start worker", path,
			"the file contains %q, which is not a worker ID: copy the ID from a tier's "+
				"tier.id into it, or empty this directory and the tiers to start as a new worker", id)
	}
	return dfs.WorkerID(id), err
}
