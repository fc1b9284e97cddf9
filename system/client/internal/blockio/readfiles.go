package blockio

import (
	"context"
	"errors"
	"hash/crc32"
	"io"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
)

// Limits of ReadFiles.
const (
	fileBytesPerRequest = 4 << 20
	fileRequestsAtOnce  = 8
)

// filesPerRequest is the number of files in one ReadFiles request.
var filesPerRequest = host.NewLimit("blockio.filesPerRequest", 128, 1)

// FileData implements client.FileData.
type FileData struct {
	Data []byte
	Err  error
}

// fileBatch holds the indexes of the files that are read from one worker in one request.
type fileBatch struct {
	address string
	indexes []int
	bytes   int64
}

// ReadFiles implements client.Client.ReadFiles.
func (c *Client) ReadFiles(ctx context.Context, files []*dfs.FileStatus, o Options) []FileData {
	results := make([]FileData, len(files))
	inParallel := func(jobs int, job func(i int)) {
		g := host.NewGroup(c.core.Host, fileRequestsAtOnce)
		for i := range jobs {
			// Waiting is bounded, because the jobs end with ctx.
			_ = g.Go(context.WithoutCancel(ctx), "read-files", func() error { job(i); return nil })
		}
		_ = g.Wait(context.WithoutCancel(ctx))
	}

	batches := c.batchFiles(ctx, files, o.ReadType)
	inParallel(len(batches), func(i int) { c.readBatch(ctx, batches[i], files, o.ReadType, results) })

	var rest []int
	for i := range results {
		if results[i].Data == nil {
			rest = append(rest, i)
		}
	}

	inParallel(len(rest), func(i int) {
		r := &results[rest[i]]
		r.Data, r.Err = c.ReadWhole(ctx, files[rest[i]], o)
	})
	return results
}

// batchFiles groups the small files by their preferred worker. It omits those that have a relay.
func (c *Client) batchFiles(
	ctx context.Context, files []*dfs.FileStatus, readType dfs.ReadType,
) (batches []*fileBatch) {
	open := map[string]*fileBatch{}
	for i, s := range files {
		if !isSmallPersisted(s) {
			continue
		}

		t := newContent(c, s)
		if t.relayFor(readType, 0, false) != nil {
			continue
		}

		workers, err := t.candidates(ctx, 0)
		if err != nil {
			break
		}

		b := open[workers[0].Address]
		if b == nil || len(b.indexes) == filesPerRequest.On(c.Conn.Host) || b.bytes+s.Length > fileBytesPerRequest {
			b = &fileBatch{address: workers[0].Address}
			open[b.address], batches = b, append(batches, b)
		}
		b.indexes, b.bytes = append(b.indexes, i), b.bytes+s.Length
	}
	return batches
}

// readBatch sets the results of the files that one request returns intact. It ignores errors,
// because the caller reads the other files one by one, with retries.
func (c *Client) readBatch(
	ctx context.Context, b *fileBatch, files []*dfs.FileStatus, readType dfs.ReadType, results []FileData,
) {
	stub, err := c.DataClient(b.address)
	if err != nil {
		return
	}

	q := &pb.ReadFilesRequest{ReadType: pb.ReadType(readType), Reader: c.core.relays.describe()}
	for _, i := range b.indexes {
		q.Files = append(q.Files, RefOf(files[i]))
	}

	ctx, cancel := c.core.Host.WithTimeout(ctx, c.core.Config.Timeout/2)
	defer cancel()

	response, err := stub.ReadFiles(ctx, q)
	if err != nil || len(response.Files) != len(b.indexes) {
		return
	}

	for j, got := range response.Files {
		if i := b.indexes[j]; c.acceptFile(files[i], readType, got) {
			results[i].Data = got.Data
		}
	}
}

// acceptFile reports whether got is the intact content of the file s, and if so counts the read.
func (c *Client) acceptFile(s *dfs.FileStatus, readType dfs.ReadType, got *pb.FileData) bool {
	if got.Error != nil || int64(len(got.Data)) != s.Length {
		return false
	}
	if crc32.Checksum(got.Data, castagnoli) != got.Crc32C {
		c.core.Counters.CorruptChunks.Add(1)
		return false
	}

	if got.Relay != nil {
		newContent(c, s).acceptRelay(got.Relay, 0)
	}

	c.core.Counters.BytesRead.Add(s.Length)
	if got.Cached {
		c.core.Counters.BytesFromCache.Add(s.Length)
	}
	c.noteRead(s, readType, s.Length, got.Cached, 0)
	return true
}

// ReadWhole returns the content of a file, all of one version.
func (c *Client) ReadWhole(ctx context.Context, status *dfs.FileStatus, o Options) ([]byte, error) {
	f, err := c.Open(ctx, status, o)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()

	for {
		data := make([]byte, f.Size())
		n, err := f.ReadAt(data, 0)
		if err != nil && !errors.Is(err, io.EOF) {
			return nil, err
		}
		if int64(n) == f.Size() { // The file was not reopened as a longer version.
			return data[:n], nil
		}
		if n > 0 {
			return nil, dfs.Errorf(dfs.Stale, "read", string(status.Path),
				"it changed while it was being read: try again")
		}
	}
}
