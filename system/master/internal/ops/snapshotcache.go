package ops

import (
	"context"
	"slices"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/internal/blockmanager"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/snapshot"
	"github.com/forebay/forebay/system/snapshot/manifest"
)

// This file has the operations on the cached data of dataset snapshots. Their requests list the
// files, because the masters read no manifests.

// pinSnapshot implements proto.PinSnapshot.
func pinSnapshot(ctx context.Context, c *call, r namespace.Request, op *proto.PinSnapshot) (*proto.Result, error) {
	members, err := c.verifyMembers(r, "pin", op.In)
	if err != nil {
		return nil, err
	}

	var files []dfs.FileVersion
	seen := map[dfs.FileVersion]bool{}
	for _, f := range members {
		if key := versionOf(f); !seen[key] && f.Length > 0 {
			seen[key] = true
			files = append(files, key)
		}
	}

	if err := c.Blocks.AwaitBacklog(ctx); err != nil {
		return nil, err
	}

	p, err := c.Evaluator.PinSnapshot(ctx, r, op, files, c.Blocks.SendSnapshotPins)
	if err != nil {
		return nil, err
	}
	return c.await(ctx, p, emptyReply)
}

// freeSnapshot implements proto.FreeSnapshot. Like free, it logs nothing.
func freeSnapshot(ctx context.Context, c *call, r namespace.Request, op *proto.FreeSnapshot) (*proto.Result, error) {
	members, err := c.verifyMembers(r, "free", op.In)
	if err != nil {
		return nil, err
	}

	var overridden uint64
	if op.Force {
		overridden = op.In.Id
	}

	var files []*blockmanager.Lookup
	for _, f := range members {
		if key := versionOf(f); !c.Blocks.MustKeep(key, overridden) {
			count := uint32(min(blocksOf(f), namespace.MaxFileBlocks))
			files = append(files, &blockmanager.Lookup{File: key, Count: count, Ranks: blockmanager.MisplacedRanks})
		}
	}

	for some := range slices.Chunk(files, rpc.MaxFreeFiles) {
		if err := c.Blocks.AwaitBacklog(ctx); err != nil {
			return nil, err
		}
		c.Blocks.FreeNow(ctx, some)
	}
	return &proto.Result{FilesAffected: int64(len(files))}, nil
}

// verifyMembers checks the caller's permissions and membership proofs. It returns the files of a
// request, and those as which its chunks are cached.
func (c *call) verifyMembers(r namespace.Request, op string, in *proto.SnapshotFiles) ([]*proto.FileRef, error) {
	s, err := c.Evaluator.CheckSnapshotCache(r, op, in)
	if err != nil {
		return nil, err
	}

	foreign := dfs.Errorf(dfs.InvalidArgument, op, string(snapshot.Root(s)),
		"want up to %d of its own files and chunks, with current membership proofs", snapshot.MaxFilesPerRequest)
	if len(in.Files)+len(in.Chunks) > snapshot.MaxFilesPerRequest {
		return nil, foreign
	}

	for _, f := range in.Files {
		if f.GetSnapshot().GetId() != in.Id || f.Inode == 0 || f.Version == 0 || !r.Signer().ProvesFile(f) {
			return nil, foreign
		}
	}

	members := slices.Clone(in.Files)
	for _, chunk := range in.Chunks {
		if !manifest.ValidRef(chunk.GetRef()) || !r.Signer().ProvesChunk(s.Source, chunk.Ref, chunk.Token) {
			return nil, foreign
		}
		members = append(members, snapshot.ChunkRef(s.Source, chunk.Ref))
	}
	return members, nil
}

// locateFiles implements proto.LocateFiles, whose result batch.addLocations completes. Like a
// LocateBlocks by inode, it has no permission check.
func locateFiles(_ *view, op *proto.LocateFiles) (*proto.Result, error) {
	res := &proto.Result{}
	blocks := int64(0)
	for i, f := range op.Files {
		blocks += min(blocksOf(f), namespace.MaxFileBlocks)
		if i == snapshot.MaxFilesPerRequest || blocks > namespace.MaxFileBlocks {
			break
		}

		res.Entries = append(res.Entries, &proto.FileStatus{
			Id: f.GetInode(), Version: f.GetVersion(), Length: f.GetLength(), BlockSize: f.GetBlockSize(),
			Type: proto.FileType_FILE_TYPE_FILE,
		})
	}
	return res, nil
}
