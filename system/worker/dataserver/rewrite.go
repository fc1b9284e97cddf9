package dataserver

import (
	"context"
	"io"
	"time"

	"google.golang.org/grpc"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/worker/blockstore"
	"github.com/forebay/forebay/system/worker/dataserver/fetch"
)

// peerPatience is how long another worker may take for a page. The client has the bytes, too, and had better send them than wait for retries.
const peerPatience = 3 * time.Second

// Rewrite implements proto.DataServer.
// Nothing holds the former version for it: that may be evicted half way, even to make room for this one, and the client then sends all.
func (s *Server) Rewrite(stream grpc.ClientStreamingServer[proto.WriteRequest, proto.WriteResponse]) error {
	return s.Write(stream)
}

// takeFormer takes a page from the former version. From there on it is a chunk like any other: it must have the checksum of the client's bytes,
// and the new version gets a copy of its own, which is as durable as the rest and outlives the former one.
// NotFound and Corrupted ask the client for the bytes; InvalidArgument is its mistake. Each ends the stream, of which nothing is kept.
func (u *upload) takeFormer(ctx context.Context, m *proto.WriteRequest) error {
	// Not persisted, whatever it is: the under store is slower than the client, and is being written over.
	file := &proto.FileRef{Inode: u.header.File.Inode, Version: u.header.FormerVersion, Length: u.header.FormerLength, BlockSize: u.header.File.BlockSize}
	ref, err := fetch.Ref(file)
	if err != nil || len(m.Data) > 0 || !wholePage(ref, m.Offset) {
		return dfs.Errorf(dfs.InvalidArgument, "write", u.name, "the unchanged chunk at %d has data, or is no whole page of a former version of %d bytes: send all bytes", m.Offset, file.Length)
	}
	page := rpc.NewPageBuffer(dfs.PageSizeBytes)
	defer page.Free()
	if _, hit, _ := u.s.c.Store.Read(ctx, ref, m.Offset, page.Bytes()); !hit { // what is damaged here may be whole elsewhere
		if err := u.fromPeer(ctx, file, m.Offset, page.Bytes()); err != nil {
			return dfs.Errorf(dfs.NotFound, "write", u.name, "the page at %d of version %d is not to be had (%v): send all bytes", m.Offset, file.Version, err)
		}
	}
	return u.take(ctx, &proto.WriteRequest{Offset: m.Offset, Cache: m.Cache, Crc32C: m.Crc32C, Data: page.Bytes()})
}

// wholePage checks an offset that came from the network before the geometry computes with it.
func wholePage(ref *blockstore.Ref, offset int64) bool {
	if offset < 0 || offset >= ref.Length {
		return false
	}
	start, end := ref.PageSpan(offset)
	return start == offset && end-start == dfs.PageSizeBytes
}

// peerRead is an open read of the former version at other workers: blocks are placed by their version, so that in a large cluster most lie there.
// It serves a run of pages, for which the master is asked once.
type peerRead struct {
	body   io.ReadCloser // nil: none is open
	cancel context.CancelFunc
	next   int64
}

// close may be called at any time. It cancels first, so that nothing that is read ahead is waited for.
func (p *peerRead) close() {
	if p.body != nil {
		p.cancel()
		_ = p.body.Close() // only read from
		p.body = nil
	}
}

// fromPeer fills page from the worker that holds it.
// The holder serves it from a place for reads, and this stream has one for writes: two workers that need each other's pages do not
// wait for each other. Patience is for each page and not for the read, which also stands still while the client or the under store does.
func (u *upload) fromPeer(ctx context.Context, file *proto.FileRef, offset int64, page []byte) error {
	if u.s.c.ReadRemote == nil {
		return dfs.Errorf(dfs.NotFound, "read", u.name, "this worker does not hold it, and asks no others")
	}
	if u.peer.body == nil || u.peer.next != offset {
		u.peer.close()
		inner, cancel := u.s.h.WithCancel(ctx)
		body, err := u.s.c.ReadRemote(inner, file, offset, file.Length-offset)
		if err != nil {
			cancel()
			return err
		}
		u.peer = peerRead{body: body, cancel: cancel}
	}
	defer u.s.cancelAfter(ctx, peerPatience, u.peer.cancel)()
	u.peer.next = offset + int64(len(page))
	_, err := io.ReadFull(u.peer.body, page)
	return err
}

// cancelAfter calls cancel unless stop is called in time.
func (s *Server) cancelAfter(ctx context.Context, d time.Duration, cancel context.CancelFunc) (stop context.CancelFunc) {
	ctx, stop = s.h.WithCancel(ctx)
	s.h.Go("peer-watch", func() {
		if s.h.Sleep(ctx, d) == nil {
			cancel()
		}
	})
	return stop
}
