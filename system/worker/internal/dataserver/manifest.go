package dataserver

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/snapshot"
	"github.com/forebay/forebay/system/snapshot/manifest"
	"github.com/forebay/forebay/system/worker/internal/dataserver/fetch"
)

const opReadChunk = "read manifest chunk"

// ReadChunk returns a verified chunk of a dataset snapshot's manifest, which it caches like a file.
// It returns DataLost or Corrupted if the store has lost or changed the chunk. It never returns
// NotFound, which would tell the client that an entry does not exist.
func (s *Server) ReadChunk(ctx context.Context, q *proto.ReadManifestRequest) (*manifest.Chunk, error) {
	if q.Source == nil || !manifest.ValidRef(q.Chunk) {
		return nil, dfs.Errorf(dfs.InvalidArgument, opReadChunk, "", "the request names no chunk")
	}

	file := snapshot.ChunkRef(q.Source, q.Chunk)
	turn, err := s.admit(ctx, s.reads, file.MountId, 1+file.Length/readFilesWeightBytes)
	if err != nil {
		return nil, dfs.Wrap(err, opReadChunk, file.UfsPath)
	}
	defer turn.release()

	chunk, err := s.readChunk(ctx, file, q.Chunk)
	if dfs.IsKind(err, dfs.Corrupted) { // The store's chunk may have been repaired since it was cached.
		s.c.Store.Free(dfs.InodeID(file.Inode), file.Version)
		return s.readChunk(ctx, file, q.Chunk)
	}
	return chunk, err
}

func (s *Server) readChunk(ctx context.Context, file *proto.FileRef, ref *proto.ManifestRef) (*manifest.Chunk, error) {
	data := make([]byte, 0, file.Length)
	err := s.c.Fetcher.Read(ctx, fetch.Request{File: file, Length: file.Length}, func(p fetch.Piece) error {
		data = append(data, p.Data...)
		return nil
	})

	switch kind := dfs.KindOf(err); {
	case err == nil, kind == dfs.Stale: // Stale means that the object is too short.
		return manifest.Verify(ref, data)
	case kind == dfs.NotFound, kind == dfs.NotDirectory, kind == dfs.IsDirectory:
		return nil, dfs.Errorf(dfs.DataLost, opReadChunk, file.UfsPath,
			"the under store does not have it: unless the dataset snapshot was removed, restore this object")
	}
	return nil, dfs.Wrap(err, opReadChunk, file.UfsPath)
}
