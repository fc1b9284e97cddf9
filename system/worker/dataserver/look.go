package dataserver

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/ufs"
)

// lookPage bounds the entries of one answer.
const lookPage = 1000

// ListUnderStore implements proto.DataServer.
// Like a read it asks nobody whether the caller may: that was the master's part, when it showed the directory.
func (s *Server) ListUnderStore(ctx context.Context, q *proto.ListUnderStoreRequest) (*proto.ListUnderStoreResponse, error) {
	const op = "look into the under store"
	if err := s.reads.Acquire(ctx, 1); err != nil {
		return nil, rpc.ToStatus(dfs.Wrap(err, op, q.Path))
	}
	defer s.reads.Release(1)
	store, err := s.c.Mount(ctx, dfs.MountID(q.MountId))
	if err != nil {
		return nil, rpc.ToStatus(dfs.Wrap(err, op, q.Path))
	}
	answer := &proto.ListUnderStoreResponse{}
	if !q.Children {
		e, err := store.Stat(ctx, q.Path)
		answer.Entries = append(answer.Entries, entryOf(e))
		return answer, rpc.ToStatus(dfs.Wrap(err, op, q.Path))
	}
	for e, err := range store.List(ctx, q.Path, q.StartAfter) {
		if err != nil {
			return nil, rpc.ToStatus(dfs.Wrap(err, op, q.Path))
		}
		if e.Unmappable != "" { // the master reports these
			continue
		}
		if answer.Truncated = len(answer.Entries) == lookPage; answer.Truncated {
			break
		}
		answer.Entries = append(answer.Entries, entryOf(e))
	}
	return answer, nil
}

func entryOf(e ufs.Entry) *proto.UnderStoreEntry {
	return &proto.UnderStoreEntry{Name: e.Name, Directory: e.Dir, Size: e.Size, Fingerprint: e.Fingerprint, Symlink: []byte(e.Symlink)}
}
