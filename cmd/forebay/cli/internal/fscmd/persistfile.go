package fscmd

import (
	"context"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
)

const (
	firstPersistPoll = 10 * time.Millisecond
	maxPersistPoll   = time.Second
	// failingTimeout lets the leader retry a failed write, which it does at least once a minute.
	failingTimeout = 70 * time.Second
	// A file that reports no problem may take persistTimeout, and the time of its bytes at
	// slowestBytesPerSecond.
	persistTimeout        = 10 * time.Minute
	slowestBytesPerSecond = 1 << 20
)

// persistFile queues a file, and waits until it is in the under store. It returns 1, or 0 if the
// file was there already. After an error of the wait, the file stays queued.
func persistFile(ctx context.Context, h host.Host, c *client.Client, path string) (files int64, _ error) {
	began := h.Now()
	files, err := c.Persist(ctx, path)
	if err != nil {
		return 0, err
	}

	failures := int32(-1) // when the file was first seen failing
	for pause := firstPersistPoll; ; pause = min(2*pause, maxPersistPoll) {
		s, err := c.Resolve(ctx, path, client.WithoutSync())
		switch {
		case err != nil:
			return 0, dfs.Wrap(err, "persist", path)
		case s.Persist == dfs.Persisted || s.Type != dfs.TypeFile:
			return files, nil
		case s.Persist == dfs.NotPersisted:
			return 0, dfs.Errorf(dfs.Stale, "persist", path, "it was replaced meanwhile: repeat the command")
		}
		files = 1

		pending := &pb.PendingFile{}
		if pause == maxPersistPoll { // This scans the whole queue.
			pending, err = pendingFile(ctx, c, s.Path)
			if err != nil {
				return 0, err
			}
		}

		failing := pending.GetState() == pb.PendingFile_FAILING
		if failing && failures < 0 {
			failures = pending.Failures
		}

		switch waited := h.Now().Sub(began); {
		case pending.GetState() == pb.PendingFile_LOST:
			return 0, dfs.Errorf(dfs.DataLost, "persist", path, "%s", pending.Reason)
		case failing && (pending.Failures > failures+1 || waited > failingTimeout):
			return 0, dfs.Errorf(dfs.UnderStore, "persist", path, "it stays queued: %s", pending.Reason)
		case waited > persistTimeout+time.Duration(s.Length/slowestBytesPerSecond)*time.Second:
			return 0, dfs.Errorf(dfs.DeadlineExceeded, "persist", path,
				"it is still queued: 'forebay fs persist --status' shows why")
		}

		if err := h.Sleep(ctx, pause); err != nil {
			return 0, err
		}
	}
}

// pendingFile returns the entry of a file in the persist queue, or nil.
func pendingFile(ctx context.Context, c *client.Client, path dfs.Path) (*pb.PendingFile, error) {
	for f, err := range admin.For(c).PersistStatus(ctx, path) {
		return f, err
	}
	return nil, nil
}
