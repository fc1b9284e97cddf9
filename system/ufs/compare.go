package ufs

import (
	"bytes"
	"context"
	"io"

	"github.com/forebay/forebay/system/dfs"
)

// Compare returns a Writer that changes nothing and instead compares what it receives with the
// object at path. Write or Commit fails with AlreadyExists if the contents differ; otherwise Commit
// returns the object's entry.
//
// It is used when an exclusive create is retried and finds an existing object: equal content shows
// that the earlier attempt created the object.
func Compare(ctx context.Context, s Store, path string) (Writer, error) {
	e, err := s.Stat(ctx, path)
	if err != nil {
		return nil, err
	}
	if e.Dir || e.Symlink != "" {
		return nil, ErrExists("create", path)
	}

	r, err := s.Open(ctx, path, 0, e.Size)
	if err != nil {
		return nil, err
	}

	if opened := FingerprintOf(r); opened != "" && opened != e.Fingerprint {
		_ = r.Close()
		return nil, ErrExists("create", path)
	}
	return &comparer{r: r, path: path, entry: e}, nil
}

type comparer struct {
	NoSplice
	r        io.ReadCloser // nil after Abort
	path     string
	entry    Entry
	compared int64
	buf      []byte
}

func (c *comparer) Write(p []byte) (int, error) {
	if c.r == nil {
		return 0, dfs.Errorf(dfs.InvalidArgument, "write", c.path, "the writer is already aborted")
	}
	if len(c.buf) < len(p) {
		c.buf = make([]byte, len(p))
	}

	n, err := io.ReadFull(c.r, c.buf[:len(p)])
	if err != nil && err != io.EOF && err != io.ErrUnexpectedEOF {
		return 0, err
	}
	if !bytes.Equal(c.buf[:n], p) {
		return 0, ErrExists("write", c.path)
	}

	c.compared += int64(n)
	return n, nil
}

func (c *comparer) Commit(context.Context) (Entry, error) {
	if c.compared != c.entry.Size {
		return Entry{}, ErrExists("commit", c.path)
	}
	return c.entry, nil
}

func (c *comparer) Abort() {
	if c.r != nil {
		_ = c.r.Close()
		c.r = nil
	}
}
