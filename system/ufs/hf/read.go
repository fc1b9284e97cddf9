package hf

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/objectstore"
)

const (
	opRead = "read"
	// maxSkipBytes limits what is skipped or buffered if a server ignores Range. It is the hub's
	// limit for files outside LFS.
	maxSkipBytes = 10 << 20
)

func (s *store) Open(ctx context.Context, path string, offset, length int64) (io.ReadCloser, error) {
	if err := ufs.CheckPath(opRead, path); err != nil {
		return nil, err
	}
	if offset < 0 || length < 0 {
		return nil, dfs.Errorf(dfs.InvalidArgument, opRead, path, "the offset or length is negative")
	}

	e, err := s.lookup(ctx, s.repositoryPath(path))
	if err != nil {
		return nil, annotate(err, opRead, path)
	}
	if e.dir {
		return nil, dfs.Errorf(dfs.IsDirectory, opRead, path, "it is a directory")
	}

	r := &reader{
		ctx: ctx, client: s.client, path: path, file: e, body: http.NoBody,
		left: min(length, max(e.sizeBytes-offset, 0)),
	}
	if r.left == 0 {
		return r, nil
	}

	response, err := s.download(ctx, path, objectstore.RangeHeader(offset, r.left))
	if err != nil {
		return nil, annotate(mustExist(err), opRead, path)
	}

	if err := r.begin(response, offset); err != nil {
		_ = response.Body.Close()
		s.sources.remove(path)
		return nil, annotate(err, opRead, path)
	}
	return r, nil
}

// reader reads a range of a file. It implements ufs.Fingerprinted.
type reader struct {
	ctx    context.Context
	client *client
	path   string
	file   entry
	server string
	body   io.ReadCloser
	left   int64
}

// begin checks response against the file's size in the tree, and positions r at offset.
func (r *reader) begin(response *http.Response, offset int64) error {
	r.body = response.Body
	r.server = response.Request.URL.Host
	if coding := response.Header.Get("Content-Encoding"); coding != "" && !strings.EqualFold(coding, "identity") {
		return badResponse("it is compressed with %.20q", coding)
	}

	got := response.Header.Get("Content-Range")
	if response.StatusCode == http.StatusOK && got == "" {
		return r.skip(offset, response.ContentLength)
	}

	if want := fmt.Sprintf("bytes %d-%d/%d", offset, offset+r.left-1, r.file.sizeBytes); got != want {
		return badResponse("it has the range %.80q instead of %q", got, want)
	}
	if response.ContentLength >= 0 && response.ContentLength != r.left {
		return badResponse("it has %d bytes instead of %d", response.ContentLength, r.left)
	}
	return nil
}

// skip advances to offset in a body that should be the whole file. bodyBytes is negative if the
// server has not announced it.
func (r *reader) skip(offset, bodyBytes int64) error {
	if offset > maxSkipBytes || (bodyBytes < 0 && r.file.sizeBytes > maxSkipBytes) {
		return badResponse("%s does not honor ranges", r.server)
	}

	if bodyBytes < 0 { // Only its length tells the file from an error page.
		content, err := io.ReadAll(io.LimitReader(r.body, r.file.sizeBytes+1))
		if err != nil {
			return r.client.networkError(r.ctx, r.server, err)
		}

		_ = r.body.Close()
		r.body = io.NopCloser(bytes.NewReader(content))
		bodyBytes = int64(len(content))
	}

	if bodyBytes != r.file.sizeBytes {
		return badResponse("it does not have the file's %d bytes", r.file.sizeBytes)
	}
	if _, err := io.CopyN(io.Discard, r.body, offset); err != nil {
		return r.client.networkError(r.ctx, r.server, err)
	}
	return nil
}

// Read returns Unavailable if the body ends early.
func (r *reader) Read(p []byte) (int, error) {
	if r.left == 0 {
		return 0, io.EOF
	}

	n, err := r.body.Read(p[:min(int64(len(p)), r.left)])
	r.left -= int64(n)
	if err == nil || r.left == 0 {
		return n, nil
	}

	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	return n, annotate(r.client.networkError(r.ctx, r.server, err), opRead, r.path)
}

func (r *reader) Close() error { return r.body.Close() }

// Fingerprint implements ufs.Fingerprinted.
func (r *reader) Fingerprint() string { return r.file.hash }
