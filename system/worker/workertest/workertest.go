// Package workertest provides helpers for tests of the worker's packages: a host with an in-memory
// disk, deterministic file content, and a Data service client that verifies checksums.
package workertest

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"google.golang.org/grpc"

	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// MiB is the size of a page.
const MiB = 1 << 20

// Table is the CRC32C table of the Data service's checksums.
var Table = crc32.MakeTable(crc32.Castagnoli)

// Node is a real host with a custom file system.
type Node struct {
	*host.Real
	Disk vfs.FS
}

// NewNode returns a host with an empty in-memory disk.
func NewNode() Node { return Node{host.NewReal(), vfs.NewMem()} }

// FileSystem implements host.Host.
func (n Node) FileSystem() host.FileSystem { return n.Disk }

// Content returns the first n bytes of a file's test data.
func Content(inode uint64, n int64) []byte {
	b := make([]byte, n)
	for i := range b {
		b[i] = byte(uint64(i)*7 + uint64(i)>>12 + uint64(i)>>20*3 + inode)
	}
	return b
}

// Ref returns a reference to version 1 of a file with 2 MiB blocks at "dir/INODE" on mount 1.
func Ref(inode uint64, length int64) *proto.FileRef {
	return &proto.FileRef{
		Inode: inode, Version: 1, Length: length, BlockSize: 2 * MiB, MountId: 1, UfsPath: fmt.Sprintf("dir/%d", inode),
	}
}

// Serve starts a loopback server that runs until the test ends, and returns a client for it. It
// calls register before serving.
func Serve(t testing.TB, h host.Host, register func(host.Server)) Client {
	t.Helper()
	server, err := h.Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	register(server)
	server.Serve()
	t.Cleanup(func() { Stop(server) })
	return Dial(t, h, server.Addr())
}

// Stop stops a server, allowing its streams one second to finish.
func Stop(server host.Server) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	server.Stop(ctx)
}

// Dial returns a client of the Data service at address.
func Dial(t testing.TB, h host.Host, address string) Client {
	t.Helper()
	conn, err := h.Dial(address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return Client{t, proto.NewDataClient(conn)}
}

// Client calls one Data service, with a timeout of ten seconds per call.
type Client struct {
	testing.TB
	Stub proto.DataClient
}

// Upload writes content at offset in chunks of the given size, followed by the last message if last
// is true. change, if not nil, may modify each chunk.
func (c Client) Upload(
	header *proto.WriteHeader, offset int64, content []byte, chunk int, last bool, change func(*proto.WriteRequest),
) (*proto.WriteResponse, error) {
	ctx, cancel := context.WithTimeout(c.Context(), 10*time.Second)
	defer cancel()

	stream, err := c.Stub.Write(ctx, rpc.PageCodec())
	if err != nil {
		return nil, err
	}

	if err := stream.Send(&proto.WriteRequest{Header: header}); err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}

	for at := 0; at < len(content); at += chunk {
		m := Chunk(offset+int64(at), content[at:min(at+chunk, len(content))])
		if change != nil {
			change(m)
		}
		if err := stream.Send(m); err != nil {
			break // CloseAndRecv returns the reason.
		}
	}

	if last {
		_ = stream.Send(&proto.WriteRequest{Last: true})
	}

	response, err := stream.CloseAndRecv()
	return response, rpc.FromStatus(err)
}

// Commit commits a prepared write of f without a condition and with the mode 0640, as a leader
// would, and returns its fingerprint.
func (c Client) Commit(f *proto.FileRef, prepared uint64) string {
	c.Helper()
	ctx, cancel := context.WithTimeout(c.Context(), 10*time.Second)
	defer cancel()

	q := &proto.CommitRequest{Prepared: prepared, File: f, Mode: 0o640}
	for {
		response, err := c.Stub.Commit(ctx, q)
		if err != nil || response.Error != nil {
			c.Fatalf("commit %s: %v, %v", f.UfsPath, response, err)
		} else if response.Committed != nil {
			return response.Committed.Fingerprint
		}
		q.Permit = response.Permit
	}
}

// Chunk returns a write message that caches data at offset.
func Chunk(offset int64, data []byte) *proto.WriteRequest {
	return &proto.WriteRequest{Offset: offset, Cache: true, Crc32C: crc32.Checksum(data, Table), Data: data}
}

// Download performs a read, with the page codec if codec is true, and verifies each piece's
// checksum. cached reports whether all data came from the cache. On error, content is the data
// received so far.
func (c Client) Download(q *proto.ReadRequest, codec bool) (content []byte, cached bool, err error) {
	ctx, cancel := context.WithTimeout(c.Context(), 10*time.Second)
	defer cancel()

	var opts []grpc.CallOption
	if codec {
		opts = append(opts, rpc.PageCodec())
	}

	stream, err := c.Stub.Read(ctx, q, opts...)
	if err != nil {
		return nil, false, err
	}

	cached = true
	for {
		m, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return content, cached, nil
		}
		if err != nil {
			return content, cached, rpc.FromStatus(err)
		}
		if crc32.Checksum(m.Data, Table) != m.Crc32C {
			c.Errorf("checksum of the piece at %d", m.Offset)
		}

		cached = cached && m.Cached
		content = append(content, m.Data...)
	}
}

// WaitFor polls until done returns true, and fails the test after 30 seconds.
func WaitFor(t testing.TB, what string, done func() bool) {
	t.Helper()
	for end := time.Now().Add(30 * time.Second); time.Now().Before(end); time.Sleep(5 * time.Millisecond) {
		if done() {
			return
		}
	}
	t.Fatalf("timed out waiting for %s", what)
}
