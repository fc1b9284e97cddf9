package object

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// ErrContentLost means that the under store no longer has the bytes of a file in a dataset
// snapshot. Unlike for a live file, another attempt would not find a newer version.
var ErrContentLost = errors.New("the file's content is gone")

// ReadError returns the error to report if reading s has failed with err.
func ReadError(s *dfs.FileStatus, err error) error {
	if s.Snapshot != nil && dfs.IsKind(err, dfs.Stale) {
		return fmt.Errorf("%w: %s", ErrContentLost, err.Error()) // The kind would cause retries.
	}
	return err
}

// rangeReader reads a range of a file in large pieces, however small the reads of its caller are.
type rangeReader struct {
	file        *client.File
	offset, end int64 // the part that is not in buffer yet
	buffer      *[dfs.PageSizeBytes]byte
	unread      []byte
}

var buffers = sync.Pool{New: func() any { return new([dfs.PageSizeBytes]byte) }}

// ReadRange returns a reader for a range of one version of a file. It reads the first piece, so
// that most errors occur before the response has begun.
func ReadRange(ctx context.Context, c *client.Client, s *dfs.FileStatus, offset, length int64) (io.ReadCloser, error) {
	if length == 0 {
		return io.NopCloser(strings.NewReader("")), nil
	}

	f, err := c.OpenStatus(ctx, s, client.WithThisVersion())
	if err != nil {
		return nil, err
	}

	body := &rangeReader{
		file: f, offset: offset, end: offset + length, buffer: buffers.Get().(*[dfs.PageSizeBytes]byte),
	}
	if err := body.fill(); err != nil {
		_ = body.Close() // Report the first error.
		return nil, err
	}
	return body, nil
}

// fill reads the next piece, unless some of the last one is unread.
func (b *rangeReader) fill() error {
	if len(b.unread) > 0 {
		return nil
	} else if b.offset == b.end {
		return io.EOF
	}

	piece := b.buffer[:min(b.end-b.offset, dfs.PageSizeBytes-b.offset%dfs.PageSizeBytes)]
	if n, err := b.file.ReadAt(piece, b.offset); n < len(piece) {
		if err == io.EOF {
			err = dfs.Errorf(dfs.Stale, "read", string(b.file.Status().Path), "the file has shrunk")
		}
		return ReadError(b.file.Status(), err)
	}

	b.unread, b.offset = piece, b.offset+int64(len(piece))
	return nil
}

// Read implements io.Reader.
func (b *rangeReader) Read(p []byte) (int, error) {
	err := b.fill()
	n := copy(p, b.unread)
	b.unread = b.unread[n:]
	return n, err
}

// WriteTo implements io.WriterTo.
func (b *rangeReader) WriteTo(w io.Writer) (total int64, err error) {
	for err = b.fill(); err == nil; err = b.fill() {
		n, err := w.Write(b.unread)
		total, b.unread = total+int64(n), nil
		if err != nil {
			return total, err
		}
	}

	if err == io.EOF {
		err = nil
	}
	return total, err
}

// Close implements io.Closer.
func (b *rangeReader) Close() error {
	if b.buffer != nil {
		buffers.Put(b.buffer)
		b.buffer = nil
		b.unread = nil
		b.offset = b.end
	}
	return b.file.Close()
}
