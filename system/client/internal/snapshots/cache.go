package snapshots

import (
	"context"
	"slices"

	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/security"
	"github.com/forebay/forebay/system/snapshot"
	"github.com/forebay/forebay/system/snapshot/manifest"
)

// This file locates, pins and frees the cached data of a snapshot. That needs the leader, which
// does not know the snapshot's files, so the requests list them.

// stepEntries limits the entries of one request to pin or free. It leaves room for their chunks.
const stepEntries = snapshot.MaxFilesPerRequest / 8

// readLocated is like readIn, and adds the locations that op asks for.
func (r *Resolver) readLocated(
	ctx context.Context, view *session.View, reader *snapshot.Reader, op *pb.Operation, path string,
) (*pb.Result, error) {
	result, err := r.readIn(ctx, reader, op, path)
	switch {
	case err != nil:
	case op.GetGetStatus().GetLocations():
		err = addCachedBytes(ctx, view, result.Status)
	case op.GetListStatus().GetLocations():
		err = addCachedBytes(ctx, view, result.Entries...)
	case op.GetLocateBlocks() != nil:
		result.Blocks, err = locateBlocks(ctx, view, rpc.StatusFromProto(result.Status), op.GetLocateBlocks())
	}
	return result, err
}

func addCachedBytes(ctx context.Context, view *session.View, statuses ...*pb.FileStatus) error {
	files := slices.DeleteFunc(slices.Clone(statuses), func(s *pb.FileStatus) bool {
		return s.Type != pb.FileType_FILE_TYPE_FILE || s.Length == 0
	})

	for len(files) > 0 {
		locate := &pb.LocateFiles{}
		for _, s := range files {
			locate.Files = append(locate.Files, &pb.FileRef{
				Inode: s.SharedInode, Version: s.SharedVersion, Length: s.Length, BlockSize: s.BlockSize,
			})
		}

		op := &pb.Operation{Kind: &pb.Operation_LocateFiles{LocateFiles: locate}}
		result, err := view.ReadAtMaster(ctx, op, session.Unary)
		if err != nil {
			return err
		}
		if n := len(result.Entries); n == 0 || n > len(files) {
			return dfs.Errorf(dfs.Unknown, "locate files", "", "the master has located %d of %d", n, len(files))
		}

		for i, e := range result.Entries {
			files[i].CachedBytes, files[i].CachedUncertain = e.CachedBytes, e.CachedUncertain
		}
		files = files[len(result.Entries):]
	}
	return nil
}

func locateBlocks(
	ctx context.Context, view *session.View, s *dfs.FileStatus, byPath *pb.LocateBlocks,
) ([]*pb.BlockLocations, error) {
	if s.Type != dfs.TypeFile || byPath.First >= s.Blocks() {
		return nil, nil
	}

	locate := &pb.LocateBlocks{
		Inode: uint64(s.File().Inode), Version: s.File().Version, Persisted: true,
		First: byPath.First, Count: s.Blocks() - byPath.First, AnyHolder: byPath.AnyHolder,
	}
	if byPath.Count > 0 {
		locate.Count = min(locate.Count, byPath.Count)
	}

	op := &pb.Operation{Kind: &pb.Operation_LocateBlocks{LocateBlocks: locate}}
	result, err := view.ReadAtMaster(ctx, op, session.Unary)
	return result.GetBlocks(), err
}

// Pin implements session.Snapshots.
func (r *Resolver) Pin(
	ctx context.Context, view *session.View, top *dfs.FileStatus, set *pb.SetAttribute,
) (*pb.Result, error) {
	if top.IsDir() && !set.Recursive {
		return nil, dfs.Errorf(dfs.IsDirectory, "pin", string(top.Path), "it is a directory: change it recursively")
	}

	reader, err := r.readerOf(ctx, view, top)
	if err != nil {
		return nil, err
	}

	send := func(in *pb.SnapshotFiles) error {
		pin := &pb.PinSnapshot{In: in, Tree: pathIn(reader, top), Unpin: !set.GetPinned()}
		op := &pb.Operation{Kind: &pb.Operation_PinSnapshot{PinSnapshot: pin}}
		_, err := view.Mutate(ctx, "set attributes of", string(top.Path), op, session.Unary)
		return err
	}

	if len(set.Cursor) == 0 {
		if err := send(noFilesOf(reader)); err != nil {
			return nil, err
		}
		if _, err := r.Open(ctx, view, top.Path); err != nil { // The new grant shows the change.
			return nil, err
		}
	}

	if !set.GetPinned() {
		return &pb.Result{FilesAffected: 1}, nil
	}

	in, next, err := collect(ctx, *reader, top, string(set.Cursor))
	if err != nil {
		return nil, err
	}
	if err := send(in); err != nil {
		return nil, err
	}

	at := &pb.Resolved{Path: string(top.Path)}
	return &pb.Result{FilesAffected: int64(len(in.Files)), Cursor: []byte(next), Resolved: at}, nil
}

// Free implements session.Snapshots.
func (r *Resolver) Free(
	ctx context.Context, view *session.View, top *dfs.FileStatus, free *pb.Free,
) (*pb.Result, error) {
	const what = "free"
	if top.IsDir() {
		return nil, dfs.Errorf(dfs.IsDirectory, what, string(top.Path), "it is a directory: submit a free job")
	}

	reader, err := r.readerOf(ctx, view, top)
	if err != nil {
		return nil, err
	}

	in, _, err := collect(ctx, *reader, top, "")
	if err != nil {
		return nil, err
	}

	in.Chunks = nil // They are metadata, which other files need too.
	op := &pb.Operation{Kind: &pb.Operation_FreeSnapshot{FreeSnapshot: &pb.FreeSnapshot{In: in, Force: free.Force}}}
	return view.Mutate(ctx, what, string(top.Path), op, session.Unary)
}

// readerOf returns a Reader of the snapshot that has the entry s.
func (r *Resolver) readerOf(ctx context.Context, view *session.View, s *dfs.FileStatus) (*snapshot.Reader, error) {
	if reader := r.usable(view, s.Path); reader != nil {
		return reader, nil
	}
	return r.Open(ctx, view, s.Path)
}

func pathIn(reader *snapshot.Reader, s *dfs.FileStatus) string {
	return snapshot.Root(reader.Grant.Snapshot).Relative(s.Path)
}

func noFilesOf(reader *snapshot.Reader) *pb.SnapshotFiles {
	s := reader.Grant.Snapshot
	return &pb.SnapshotFiles{Directory: s.Directory, Name: s.Name, Id: s.Source.Id}
}

// collect returns some of the files at or below top that follow the path after, and the chunks that
// their readers need. next is the value of after for the remaining files, or "" if there are none.
func collect(
	ctx context.Context, reader snapshot.Reader, top *dfs.FileStatus, after string,
) (in *pb.SnapshotFiles, next string, _ error) {
	in = noFilesOf(&reader)
	recordChunks(&reader, in)
	if _, err := reader.Read(ctx, statusOf(""), top.Path); err != nil { // Readers look up the ancestors.
		return nil, "", err
	}

	entries := reader.Tree.Below(ctx, pathIn(&reader, top), after)
	if !top.IsDir() {
		entries = func(yield func(*manifest.Entry, error) bool) { yield(reader.Tree.Get(ctx, pathIn(&reader, top))) }
	}

	count, bytes := 0, 0
	for e, err := range entries {
		if err != nil || e == nil {
			return in, "", err
		}

		if e.Type == pb.FileType_FILE_TYPE_FILE {
			f := snapshot.FileRef(reader.Grant.Snapshot.Source, e)
			f.Token = security.WithProof(reader.Grant.Token, e.Proof)
			in.Files = append(in.Files, f)
			bytes += f.SizeVT()
		}

		count++
		if count == stepEntries || bytes >= rpc.MaxListBytes {
			return in, e.Path, nil
		}
	}
	return in, "", nil
}

// recordChunks makes reader add each chunk that it uses to in.
func recordChunks(reader *snapshot.Reader, in *pb.SnapshotFiles) {
	load := reader.Tree.Load
	seen := map[string]bool{}
	reader.Tree.Load = func(ctx context.Context, ref *pb.ManifestRef, proof []byte) (*manifest.Chunk, error) {
		if !seen[string(ref.Digest)] {
			seen[string(ref.Digest)] = true
			token := security.WithProof(reader.Grant.Token, proof)
			in.Chunks = append(in.Chunks, &pb.SnapshotFiles_Chunk{Ref: ref, Token: token})
		}
		return load(ctx, ref, proof)
	}
}
