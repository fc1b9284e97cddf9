package blockmanager

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/placement"
	"github.com/forebay/forebay/system/proto"
)

// FreeNow frees up to rpc.MaxFreeFiles file versions. It calls the workers that Find would ask, and
// waits for up to findTimeout. Only the workers that have not confirmed get a FREE command, because
// a command arrives later and would drop what has been cached again meanwhile.
func (m *Manager) FreeNow(ctx context.Context, files []*Lookup) {
	if len(files) == 0 {
		return
	}

	q := &proto.FreeFilesRequest{}
	var versions []dfs.FileVersion
	for _, l := range files {
		versions = append(versions, l.File)
		q.Files = append(q.Files, &proto.FreeFilesRequest_File{Inode: uint64(l.File.Inode), Version: l.File.Version})
	}

	workers := m.likelyHolders(files)
	answered := m.callWorkers(ctx, workers, func(ctx context.Context, _ int, worker proto.DataClient) error {
		_, err := worker.FreeFiles(ctx, q)
		return err
	})

	confirmed := map[dfs.WorkerID]bool{}
	for i, w := range workers {
		confirmed[w.ID] = answered[i]
	}
	m.Workers.BroadcastExcept(confirmed, proto.WorkerCommand_FREE, versions)
}

// likelyHolders returns the candidates of all lookups, without duplicates.
func (m *Manager) likelyHolders(lookups []*Lookup) (workers []*placement.Worker) {
	ring, err := placement.Decode(m.Workers.Placement())
	if err != nil {
		return nil
	}

	seen := map[dfs.WorkerID]bool{}
	for _, l := range lookups {
		for _, w := range l.candidates(ring) {
			if !seen[w.ID] {
				seen[w.ID] = true
				workers = append(workers, w)
			}
		}
	}
	return workers
}
