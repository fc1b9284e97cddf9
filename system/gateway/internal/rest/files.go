package rest

import (
	"context"
	"io"
	"maps"
	"net/http"
	"strconv"
	"strings"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/adapters/humago"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/gateway/auth"
	"github.com/forebay/forebay/system/gateway/internal/object"
)

// PathParam is the parameter of an operation on one path. huma requires embedded types to be
// exported.
type PathParam struct {
	Path string `query:"path" required:"true" pattern:"^/" maxLength:"4096" example:"/data" doc:"An absolute path."`
}

// onPath returns a handler that calls handle with the parsed path.
func onPath[I interface{ path() string }, O any](
	handle func(context.Context, auth.Caller, dfs.Path, I) (*O, error),
) func(context.Context, auth.Caller, *I) (*O, error) {
	return func(ctx context.Context, c auth.Caller, in *I) (*O, error) {
		p, err := dfs.ParsePath((*in).path())
		if err != nil {
			return nil, err
		}
		return handle(ctx, c, p, *in)
	}
}

func (p PathParam) path() string { return p.Path }

// Conditions are the headers that make a request depend on a file's ETag.
type Conditions struct {
	IfMatch     string `header:"If-Match" doc:"Proceed only if the file has one of these ETags, or any if this is *."`
	IfNoneMatch string `header:"If-None-Match" doc:"The opposite of If-Match."`
}

// check evaluates the conditions for the current file, which may be nil.
func (c Conditions) check(current *dfs.FileStatus) error {
	matches := func(list string) bool {
		for etag := range strings.SplitSeq(list, ",") {
			etag = strings.TrimSpace(etag)
			if current != nil && (etag == "*" || object.HasETag(current, etag)) {
				return true
			}
		}
		return false
	}
	if (c.IfMatch != "" && !matches(c.IfMatch)) || matches(strings.ReplaceAll(c.IfNoneMatch, "W/", "")) {
		return newProblem(http.StatusPreconditionFailed, "the file's current ETag does not meet the condition")
	}
	return nil
}

func (s *server) registerFiles() {
	binary := map[string]*huma.MediaType{
		"application/octet-stream": {Schema: &huma.Schema{Type: "string", Format: "binary"}},
	}
	ranges := maps.Clone(binary)
	ranges["multipart/byteranges"] = binary["application/octet-stream"]
	reads := func() *huma.Operation {
		etag := map[string]*huma.Param{"ETag": {Schema: &huma.Schema{Type: "string"}}}
		return &huma.Operation{Responses: map[string]*huma.Response{
			"200": {Description: "The whole file", Content: binary, Headers: etag},
			"206": {Description: "The requested ranges", Content: ranges, Headers: etag},
			"304": {Description: "The file matches If-None-Match"},
		}}
	}

	register(s, route{"GET", "/files", "read-file", "Read a file", anonymous, 0, reads()}, onPath(readFile))
	register(s,
		route{"HEAD", "/files", "head-file", "Get a file's length and ETag", anonymous, 200, reads()}, onPath(readFile))
	register(s, route{"PUT", "/files", "write-file", "Create or replace a file atomically", users, 0,
		&huma.Operation{RequestBody: &huma.RequestBody{Content: binary}}}, onPath(writeFile))
	register(s, route{"DELETE", "/files", "remove", "Remove a file or directory", users, 0, nil}, onPath(remove))
}

type readInput struct {
	PathParam
	Conditions
	Range string `header:"Range" example:"bytes=0-1023" doc:"The bytes to read."`
}

func readFile(ctx context.Context, c auth.Caller, p dfs.Path, in readInput) (*huma.StreamResponse, error) {
	f, err := object.Open(ctx, c, p, object.Reading(in.Range, false))
	if err != nil {
		return nil, err
	}

	return &huma.StreamResponse{Body: func(ctx huma.Context) {
		defer func() { _ = f.Close() }()
		r, w := humago.Unwrap(ctx)
		w.Header().Set("ETag", object.ETag(f.Status()))
		w.Header().Set("Content-Type", "application/octet-stream") // A browser must not run a user's file.
		w.Header().Set("Content-Disposition", "attachment")
		held, content := &heldResponse{ResponseWriter: w}, &watchedFile{ReadSeeker: f}
		http.ServeContent(held, r, "", f.Status().ModTime, content)
		if !held.sent && content.err != nil {
			Fail(w, object.ReadError(f.Status(), content.err))
			return
		}
		held.finish("the file does not meet the request's range or conditions")
	}}, nil
}

// watchedFile records the read error that http.ServeContent discards.
type watchedFile struct {
	io.ReadSeeker
	err error
}

// Read implements io.Reader.
func (f *watchedFile) Read(p []byte) (n int, err error) {
	n, err = f.ReadSeeker.Read(p)
	if err != nil && err != io.EOF {
		f.err = err
	}
	return n, err
}

// CreateParams are the parameters of a new file or directory.
type CreateParams struct {
	Mode    string `query:"mode" pattern:"^[0-7]{3,4}$" doc:"Permission bits in octal. The defaults are 644 and 755."`
	Parents bool   `query:"parents" doc:"Create missing parent directories."`
}

// parseMode parses a mode that huma has validated.
func parseMode(text string) uint32 {
	mode, _ := strconv.ParseUint(text, 8, 12)
	return uint32(mode)
}

func (p CreateParams) options() (opts []client.MkdirOption) {
	if p.Mode != "" {
		opts = append(opts, client.WithMode(parseMode(p.Mode)))
	}
	if p.Parents {
		opts = append(opts, client.WithParents())
	}
	return opts
}

type writeInput struct {
	PathParam
	Conditions
	CreateParams
	WriteType string `query:"writeType" enum:"CACHE_THROUGH,THROUGH,ASYNC_THROUGH,MUST_CACHE"`
}

type writeOutput struct {
	ETag string `header:"ETag"`
}

func writeFile(ctx context.Context, c auth.Caller, p dfs.Path, in writeInput) (*writeOutput, error) {
	r := requestOf(ctx)
	for _, name := range []string{"Content-Range", "Content-MD5", "If-Unmodified-Since"} {
		if r.Header.Get(name) != "" {
			return nil, newProblem(http.StatusBadRequest, "a PUT does not support the header "+name+": remove it")
		}
	}

	put := object.Put{Path: p, Body: object.RequestBody(r.Body, r.ContentLength)}
	for _, o := range in.options() {
		put.Options = append(put.Options, o)
	}

	if in.Mode != "" {
		put.Mode = new(parseMode(in.Mode))
	}
	if t, err := dfs.ParseWriteType(in.WriteType); err == nil {
		put.Options = append(put.Options, client.WithWriteType(t))
	}
	if in.Conditions != (Conditions{}) {
		put.Prepare = func(current *dfs.FileStatus) ([]client.Source, error) { return nil, in.check(current) }
	}

	s, err := put.Do(ctx, c.Client)
	if err != nil {
		return nil, err
	}
	return &writeOutput{object.ETag(s)}, nil
}

type removeInput struct {
	PathParam
	Conditions
	Recursive bool `query:"recursive" doc:"Also remove a directory's contents. For a large tree, submit a job."`
}

func remove(ctx context.Context, c auth.Caller, p dfs.Path, in removeInput) (*none, error) {
	o := client.RemoveOptions{Recursive: in.Recursive, Force: true}
	if in.Conditions != (Conditions{}) {
		s, err := c.Stat(ctx, string(p))
		if err == nil {
			o.Only = s.File()
			err = in.check(s)
		}
		if err != nil {
			return nil, err
		}
	}
	return nil, c.Remove(ctx, string(p), o)
}
