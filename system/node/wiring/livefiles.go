package wiring

import (
	"context"
	"io"
	"path"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/jobclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/snapshot"
	"github.com/forebay/forebay/system/ufs"
)

// liveTimeout limits a read of a live file's cached data, which only saves a request to a store.
const liveTimeout = 2 * time.Second

// liveFiles reads the content of files in dataset snapshots from the live files' cached data.
type liveFiles struct {
	h host.Host
	c *client.Client
}

// ReadLive returns an implementation of fetch.Config.ReadLive. c is as for ReadRemote.
func ReadLive(
	h host.Host, c *client.Client,
) func(ctx context.Context, ref *proto.FileRef, offset, length int64) []byte {
	return (&liveFiles{h: h, c: c}).read
}

func (l *liveFiles) read(ctx context.Context, ref *proto.FileRef, offset, length int64) []byte {
	ctx, cancel := l.h.WithTimeout(ctx, liveTimeout)
	defer cancel()

	p, err := dfs.ParsePath(ref.Snapshot.Path)
	dir, name, _ := snapshot.Locate(p)
	if err != nil || name == "" {
		return nil
	}

	// The path is not signed, so it only leads to a candidate.
	below := dir.Join(snapshot.DirName).Join(name).Relative(p)
	s, err := jobclient.For(l.c).CachedStatus(ctx, dfs.Path(path.Join(string(dir), below)))
	if err != nil || s.Persist != dfs.Persisted || !s.Completed || s.CachedBytes < s.Length {
		return nil
	}

	if s.Length != ref.Length || !l.hasContentOf(ctx, s, ref) {
		return nil
	}

	body, err := ReadRemote(l.c)(ctx, &proto.FileRef{
		Inode: uint64(s.File().Inode), Version: s.File().Version, Length: s.Length, BlockSize: s.BlockSize,
		MountId: uint64(s.MountID), UfsPath: s.UfsPath,
	}, offset, length)
	if err != nil {
		return nil
	}
	defer func() { _ = body.Close() }()

	data := make([]byte, length)
	if _, err := io.ReadFull(body, data); err != nil {
		return nil
	}
	return data
}

// hasContentOf reports whether the object of the live file s is the one that ref names, or the
// original of that copy.
func (l *liveFiles) hasContentOf(ctx context.Context, s *dfs.FileStatus, ref *proto.FileRef) bool {
	if !ufs.InRepository(ref.UfsPath) {
		return uint64(s.MountID) == ref.MountId && s.UfsPath == ref.UfsPath && s.Fingerprint == ref.Fingerprint
	}

	entry, err := l.c.Stat(ctx, ref.Snapshot.Path, client.WithoutSync())
	if err != nil || entry.Snapshot == nil || entry.Path != dfs.Path(ref.Snapshot.Path) {
		return false
	}

	key := dfs.FileVersion{Inode: dfs.InodeID(ref.Inode), Version: ref.Version}
	return entry.File() == key && entry.Fingerprint == s.Fingerprint
}
