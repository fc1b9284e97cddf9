package hdfs

import (
	"context"
	"errors"
	"io"
	"net/http"

	"github.com/colinmarc/hdfs/v2"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

var errOpenForWriting = dfs.Errorf(dfs.Incomplete, "", "",
	"another program has it open for writing, so HDFS does not know its length: wait until it is closed")

// Open implements ufs.Store. The reader reads the blocks that the file had when it was opened.
func (s *Store) Open(ctx context.Context, p string, offset, length int64) (io.ReadCloser, error) {
	if offset < 0 || length < 0 {
		return nil, dfs.Errorf(dfs.InvalidArgument, "open", p, "range %d+%d: both must be at least 0", offset, length)
	}

	r := &reader{s: s, ctx: ctx, path: p}
	var web *webRead // set if the file is erasure-coded
	err := s.do(ctx, "open", p, func(c *client) error {
		file, err := c.Open(s.name(p))
		if errors.Is(err, hdfs.ErrErasureCoded) {
			web, err = r.prepareErasureCoded(c, offset, length)
			return err
		}

		if kindOf(err) == dfs.PermissionDenied {
			if _, why := c.stat(s.name(p)); why != nil {
				return why
			}
		}

		if err != nil {
			return err
		}

		st := file.Stat().Sys().(*hdfs.FileStatus)
		e := entryOf(p, st)
		r.fingerprint, r.left = e.Fingerprint, min(length, max(e.Size-offset, 0))
		if e.Dir {
			return dfs.Errorf(dfs.IsDirectory, "", "", "only files can be read")
		}

		// An empty read looks up the blocks by name, so check afterwards that they are those of
		// this file. For an open file it also asks a DataNode, whose error does not matter.
		_, lookupErr := file.Read(nil)
		now, err := c.stat(s.name(p))
		switch {
		case err != nil:
			return err
		case isOpen(now):
			return errOpenForWriting
		case lookupErr != nil && lookupErr != io.EOF:
			return lookupErr
		case entryOf(p, now).Fingerprint != r.fingerprint:
			return errChangedWhileOpening
		}

		if deadline, ok := ctx.Deadline(); ok {
			_ = file.SetDeadline(deadline) // There is no connection yet that could fail.
		}
		r.content = file
		_, err = file.Seek(min(offset, e.Size), io.SeekStart)
		return err
	})
	if err != nil {
		return nil, err
	}

	if web != nil {
		r.content, err = s.openWeb(ctx, web)
		if err != nil {
			return nil, s.convert(err, "open", p)
		}
	}
	return r, nil
}

// prepareErasureCoded prepares r to read a range of an erasure-coded file. It returns nil if the
// range is empty.
func (r *reader) prepareErasureCoded(c *client, offset, length int64) (*webRead, error) {
	name := r.s.name(r.path)
	st, err := c.stat(name)
	switch {
	case err != nil:
		return nil, err
	case st.GetEcPolicy() == nil:
		return nil, errChangedWhileOpening
	case isOpen(st):
		return nil, errOpenForWriting
	}

	e := entryOf(r.path, st)
	r.fingerprint, r.left = e.Fingerprint, min(length, max(e.Size-offset, 0))
	if r.left == 0 {
		r.content = http.NoBody
		return nil, nil
	}
	return r.s.newWebRead(c, name, st, offset, r.left)
}

// reader reads a range of a file from the DataNodes. The library verifies their checksums, or else
// the DataNode that decodes the file does.
type reader struct {
	s           *Store
	ctx         context.Context
	path        string
	content     io.ReadCloser
	left        int64
	fingerprint string
}

// Read implements io.Reader. A file that ends early is an Unavailable error.
func (r *reader) Read(p []byte) (n int, err error) {
	if r.left == 0 {
		return 0, io.EOF
	}
	if err = r.ctx.Err(); err == nil {
		n, err = r.content.Read(p[:min(int64(len(p)), r.left)])
	}

	r.left -= int64(n)
	if r.left == 0 {
		return n, nil // A response can return its last bytes together with io.EOF.
	}
	return n, r.s.convert(err, "read", r.path)
}

var _ ufs.Fingerprinted = (*reader)(nil)

// Fingerprint implements ufs.Fingerprinted.
func (r *reader) Fingerprint() string { return r.fingerprint }

// Close implements io.Closer.
func (r *reader) Close() error {
	_ = r.content.Close() // The connection may have failed, which Read has reported.
	return nil
}
