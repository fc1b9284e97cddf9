package hdfs

import (
	"context"
	"io"
	"time"

	"github.com/colinmarc/hdfs/v2"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

var errErasureCoded = dfs.Errorf(dfs.UnsupportedFeature, "", "",
	"erasure-coded files are not supported: use a directory with replication")

var errOpenForWriting = dfs.Errorf(dfs.Incomplete, "", "",
	"another program has it open for writing, so HDFS does not know its length: wait until it is closed")

// Open implements ufs.Store. The reader reads the blocks that the file had when it was opened.
func (s *Store) Open(ctx context.Context, p string, offset, length int64) (io.ReadCloser, error) {
	if offset < 0 || length < 0 {
		return nil, dfs.Errorf(dfs.InvalidArgument, "open", p, "range %d+%d: both must be at least 0", offset, length)
	}

	r := &reader{s: s, ctx: ctx, path: p}
	err := s.do(ctx, "open", p, func(c *client) (err error) {
		r.file, err = c.Open(s.name(p))
		if kindOf(err) == dfs.PermissionDenied {
			if _, why := c.stat(s.name(p)); why != nil {
				return why
			}
		}

		if err != nil {
			return err
		}

		st := r.file.Stat().Sys().(*hdfs.FileStatus)
		e := entryOf(p, st)
		r.fingerprint, r.left = e.Fingerprint, min(length, max(e.Size-offset, 0))
		if e.Dir {
			return dfs.Errorf(dfs.IsDirectory, "", "", "only files can be read")
		} else if r.left > 0 && st.GetEcPolicy() != nil {
			return errErasureCoded
		}

		// An empty read looks up the blocks by name, so check afterwards that they are those of
		// this file. For an open file it also asks a DataNode, whose error does not matter.
		_, lookupErr := r.file.Read(nil)
		now, err := c.stat(s.name(p))
		switch {
		case err != nil:
			return err
		case isOpen(now):
			return errOpenForWriting
		case lookupErr != nil && lookupErr != io.EOF:
			return lookupErr
		case entryOf(p, now).Fingerprint != r.fingerprint:
			return dfs.Errorf(dfs.Unavailable, "", "", "the file changed while it was being opened: try again")
		}

		_, err = r.file.Seek(min(offset, e.Size), io.SeekStart)
		return err
	})
	if err != nil {
		return nil, err
	}
	return r, nil
}

// reader reads a range of a file from the DataNodes. The library verifies their checksums.
type reader struct {
	s           *Store
	ctx         context.Context
	path        string
	file        *hdfs.FileReader
	left        int64
	fingerprint string
}

// deadline returns the time by which the next exchange with a DataNode must end.
func deadline(ctx context.Context) time.Time {
	limit := time.Now().Add(ioTimeout)
	if own, ok := ctx.Deadline(); ok && own.Before(limit) {
		return own
	}
	return limit
}

// Read implements io.Reader. A file that ends early is an Unavailable error.
func (r *reader) Read(p []byte) (n int, err error) {
	if r.left == 0 {
		return 0, io.EOF
	}
	if err = r.ctx.Err(); err == nil {
		_ = r.file.SetDeadline(deadline(r.ctx)) // The read reports a closed connection.
		n, err = r.file.Read(p[:min(int64(len(p)), r.left)])
	}
	r.left -= int64(n)
	return n, r.s.convert(err, "read", r.path)
}

var _ ufs.Fingerprinted = (*reader)(nil)

// Fingerprint implements ufs.Fingerprinted.
func (r *reader) Fingerprint() string { return r.fingerprint }

// Close implements io.Closer.
func (r *reader) Close() error {
	_ = r.file.Close() // The connection may have failed, which Read has reported.
	return nil
}
