package dataserver

import (
	"context"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/disk"
	"github.com/forebay/forebay/system/host/flow"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/worker/blockstore"
	"github.com/forebay/forebay/system/worker/internal/dataserver/writebehind"
)

// A FUSE mount on this machine need not send the bytes of a large file. The worker reads them from
// the mount's staging file, and after the commit moves that file into its cache. The file's random
// name shows that the caller may read it, and disk.HandoverName that its owner gives it up.

const (
	// stagedReadBytes is the length of one read, which stays in the CPU's cache while it is used.
	stagedReadBytes = 4 * blockstore.ChunkBytes
	// residentShare is the part of the memory that a file may fill in the page cache. Linux by default
	// begins to write back there too. Doing so earlier delays the journal's sync for the file's close.
	residentShare = 10
	// maxStagedVersions limits the versions that wait for their staging files.
	maxStagedVersions = 256
)

// stagedVersions holds the checksums of the versions that were read from staging files.
type stagedVersions struct {
	mu   sync.Mutex
	sums flow.RecentMap[dfs.FileVersion, *blockstore.Checksums]
}

// swap replaces the checksums of f, and returns the earlier ones. Either may be nil.
func (v *stagedVersions) swap(f dfs.FileVersion, sums *blockstore.Checksums) *blockstore.Checksums {
	v.mu.Lock()
	defer v.mu.Unlock()

	earlier := v.sums.Get(f)
	v.sums.Delete(f)
	if sums != nil {
		v.sums.Limit = maxStagedVersions
		v.sums.Put(f, sums)
	}
	return earlier
}

// beginStaged opens the header's staging file, or takes it over if it is offered.
func (u *incomingWrite) beginStaged(ctx context.Context) (err error) {
	path := u.header.StagingFile
	if u.ufs != nil || path != disk.HandoverName(path, uint64(u.file.Inode), u.file.Version) {
		u.stopCaching()
		u.sums = new(blockstore.Checksums)
		u.staged, err = u.s.c.Store.OpenStagingFile(path)
		return err
	}

	sums := u.s.staged.swap(u.file, nil)
	if sums == nil {
		return dfs.Errorf(dfs.NotFound, "take over", path, "this worker has not read all of %v from it", u.file)
	}
	return u.cache.TakeOver(ctx, path, sums)
}

// writeStaged writes a range of the staging file to the under store.
func (u *incomingWrite) writeStaged(m *proto.WriteRequest) error {
	valid := m.Offset == u.next && m.Length <= maxObjectBytes-u.next
	if m.Rewrite {
		valid = m.Offset >= 0 && m.Offset <= u.next-m.Length
	}
	if u.ufs == nil || u.staged == nil || !valid {
		return dfs.Errorf(dfs.InvalidArgument, "write", u.name,
			"the chunk at %d must continue or replace what was written from a staging file", m.Offset)
	}

	page := rpc.NewPageBuffer(stagedReadBytes)
	defer page.Free()

	var lender ufs.Lender = lentFile{u.staged, u.s.c.Fetcher.WriteBehind, host.MemoryBytes(u.s.h) / residentShare}
	end := m.Offset + m.Length
	for at := m.Offset - m.Offset%blockstore.ChunkBytes; at < end; at += stagedReadBytes {
		data := page.Bytes()[:min(end-at, stagedReadBytes)]
		if _, err := u.staged.ReadAt(data, at); err != nil {
			return dfs.Errorf(dfs.Unknown, "read staging file", u.header.StagingFile, "%v", err)
		}
		if u.sums != nil {
			u.sums.Add(at, data)
		}

		var err error
		if from := max(m.Offset, at); m.Rewrite {
			err = u.ufs.Rewrite(data[from-at:], from)
		} else {
			_, err = ufs.WriteBorrowed(u.ufs, data[from-at:], lender)
		}
		if err != nil {
			return dfs.Wrap(err, "write", u.name)
		}
	}

	if !m.Rewrite {
		u.next, u.received = end, u.received+m.Length
	}
	return nil
}

// lentFile is a staging file as a ufs.Lender.
type lentFile struct {
	disk.ScratchFile
	writeBehind   *writebehind.Queue
	residentBytes int64
}

// Sent keeps a huge file, such as a checkpoint, from filling the page cache.
func (f lentFile) Sent(offset, length int64) {
	if file, ok := f.ScratchFile.(disk.WriteBacker); ok && offset >= f.residentBytes {
		f.writeBehind.Offer(length, func(context.Context) {
			_ = file.WriteBack(offset, length) // What is not written fails its checksum in the cache.
		})
	}
}

// releaseStaged closes the staging file, and tells the client, which may then erase it.
func (u *incomingWrite) releaseStaged(stream grpc.ServerStream) error {
	if u.ufs != nil {
		if err := ufs.ReturnBorrowed(u.ufs); err != nil {
			return dfs.Wrap(err, "write", u.name)
		}
	}

	u.closeStaged()
	return rpc.FromStatus(stream.SendHeader(metadata.Pairs(rpc.StagingFileClosed, "true")))
}

func (u *incomingWrite) closeStaged() {
	if u.staged != nil {
		_ = u.staged.Close() // It was only read.
		u.staged = nil
	}
}
