// Package object lets the gateways treat files as objects: values that are replaced as a whole,
// have an ETag, and do not exist until their first write is complete.
package object

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/gateway/auth"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/flow"
	"github.com/forebay/forebay/system/proto"
)

// ETagXattr holds the ETag of a version that was written through the S3 API, without quotes.
const ETagXattr = dfs.ContentXattrPrefix + "etag"

// ETag returns the quoted ETag of a file's version. That is the one that the S3 API has returned to
// the writer, or else that of the object in an S3 under store, or else a derived one.
func ETag(s *dfs.FileStatus) string { return etags(s)[0] }

// HasETag reports whether a client can have got etag, with or without quotes, for this version of
// the file. A version can have several, for example from before and after it was persisted.
func HasETag(s *dfs.FileStatus, etag string) bool {
	return slices.Contains(etags(s), `"`+strings.Trim(etag, `"`)+`"`)
}

// etags returns the quoted ETags of a version, in the order of preference. The last is derived from
// the inode ID, version and length. It ends with "-1", like the ETag of a multipart upload, so that
// clients do not mistake it for an MD5 hash.
func etags(s *dfs.FileStatus) (all []string) {
	if etag := s.Xattr[ETagXattr]; len(etag) > 0 && len(etag) < 64 && len(bytes.Trim(etag, "0123456789abcdef-")) == 0 {
		all = append(all, `"`+string(etag)+`"`)
	}
	if s.ObjectStore == "s3" && s.Fingerprint != "" && !strings.ContainsAny(s.Fingerprint, "\r\n") {
		all = append(all, `"`+s.Fingerprint+`"`)
	}

	sum := sha256.Sum256(fmt.Appendln(nil, uint64(s.File().Inode), s.File().Version, s.Length))
	return append(all, fmt.Sprintf(`"%x-1"`, sum[:16]))
}

// IsAbsent reports whether err means that a path does not exist.
func IsAbsent(err error) bool {
	return dfs.IsKind(err, dfs.NotFound) || dfs.IsKind(err, dfs.NotDirectory)
}

// Stat returns the status of the file or directory at p, following symbolic links.
func Stat(ctx context.Context, c auth.Caller, p dfs.Path, opts ...client.StatOption) (*dfs.FileStatus, error) {
	if err := c.CheckRead(p); err != nil {
		return nil, err
	}
	s, err := c.Resolve(ctx, string(p), opts...)
	if err != nil {
		return nil, err
	}
	return s, c.CheckRead(s.Path)
}

// Reading returns the option for the lookup of a request that reads the given range of an object,
// or all of it if that is empty. Ranges may follow a request that only wants the attributes.
func Reading(byteRange string, onlyAttributes bool) client.StatOption {
	switch {
	case onlyAttributes:
		return client.ForRange(dfs.RangesFollow)
	case byteRange == "":
		return client.ForRange(0)
	}
	return client.ForRange(dfs.RangeID(byteRange))
}

// Open opens the current version of the file at p, following symbolic links. Reads fail rather than
// continue in another version. It returns NotFound for a file whose first write is not complete.
func Open(ctx context.Context, c auth.Caller, p dfs.Path, opts ...client.StatOption) (*client.File, error) {
	s, err := Stat(ctx, c, p, opts...)
	if err != nil {
		return nil, err
	} else if !s.IsDir() && !s.Completed {
		return nil, dfs.Errorf(dfs.NotFound, "open", string(p), "the file is still being written")
	}
	return c.OpenStatus(ctx, s, client.WithThisVersion())
}

// Put describes the write of a whole file.
type Put struct {
	Path dfs.Path
	Body io.Reader // may be nil; its errors are returned unchanged
	// Prepare, if not nil, makes the write conditional. It receives the file's current status, or
	// nil if no complete file exists, and may be called more than once. It returns the ranges that
	// precede Body, or an error to refuse the write. The write succeeds only if the file has not
	// changed since that call.
	Prepare func(current *dfs.FileStatus) ([]client.Source, error)
	// Sources precede Body if Prepare is nil.
	Sources []client.Source
	// Xattrs, if not nil, is called at the end of Body; see client.Writer.SetContentXattrs.
	Xattrs  func() map[string][]byte
	Options []client.CreateOption
	// Mode, if not nil, is the mode of a new file. If it excludes any readers, an existing file
	// is passed to Restrict first, and the write replaces no other file than that.
	Mode *uint32
	// InPlace makes the write a new version of the existing file, as an append should be. It then
	// waits for another such write. Otherwise it is atomic; see client.WithAtomic.
	InPlace bool
}

// bufferedBytes is how much of a body is read before the write begins. A small request that
// turns out to be invalid then costs the cluster nothing.
const bufferedBytes = 256 << 10

// TakeoverAfter is how long a write in place waits for another one before it supersedes
// it. The other writer may have died.
const TakeoverAfter = 10 * time.Second

// maxRaces is how often a conditional write starts again because the file has changed.
const maxRaces = 16

var (
	retryBackoff = flow.Backoff{Base: 2 * time.Millisecond, Max: 200 * time.Millisecond}
	realHost     = host.NewReal()
)

// Do writes the file, and returns its ID, version and length. A failed write keeps the previous
// version. It returns Stale if the write has lost a race and its body cannot be read again.
func (p Put) Do(ctx context.Context, c *client.Client) (*dfs.FileStatus, error) {
	var head []byte
	var err error
	if p.Body != nil {
		head, err = io.ReadAll(io.LimitReader(p.Body, bufferedBytes))
		if err != nil {
			return nil, err
		}
	}

	if p.Mode != nil {
		p.Options = append(p.Options, client.WithMode(*p.Mode))
	}

	for attempt := 1; ; attempt++ {
		written, err := p.write(ctx, c, head)
		if !p.lostRace(err) {
			return written, err
		}

		if p.Prepare == nil { // The caller has set no condition, and need only try again.
			err = dfs.Errorf(dfs.Stale, "write", string(p.Path), "%s", dfs.DetailOf(err))
			_, _ = c.Stat(ctx, string(p.Path), client.WithSyncInterval(0)) // Another program may have won.
		}
		if attempt == maxRaces {
			return nil, err
		}

		if len(head) == bufferedBytes { // The body is gone. Prefer Prepare's reason to refuse.
			_, refusal := p.conditions(ctx, c)
			return nil, cmp.Or(refusal, err)
		}
		if retryBackoff.Wait(ctx, realHost, attempt) != nil {
			return nil, err
		}
	}
}

// write makes one attempt to write head and the rest of the body.
func (p Put) write(ctx context.Context, c *client.Client, head []byte) (*dfs.FileStatus, error) {
	w, err := p.create(ctx, c)
	if err != nil {
		return nil, err
	}

	if _, err = w.Write(head); err == nil && len(head) == bufferedBytes {
		_, err = w.ReadFrom(p.Body)
	}

	var xattrs map[string][]byte
	if err == nil && p.Xattrs != nil {
		xattrs = p.Xattrs()
		w.SetContentXattrs(xattrs)
	}

	if err = w.CloseWithError(err); err != nil {
		return nil, err
	}

	written := *w.Status()
	written.Length = w.Length()
	written.Xattr = xattrs
	return &written, nil
}

// confidential reports whether p.Mode excludes any readers.
func (p Put) confidential() bool { return p.Mode != nil && *p.Mode&0o044 != 0o044 }

// lostRace reports whether err means that the file is no longer the one that conditions has seen.
func (p Put) lostRace(err error) bool {
	return (p.Prepare != nil || p.confidential()) && (dfs.IsKind(err, dfs.AlreadyExists) || dfs.IsKind(err, dfs.Stale))
}

// Restrict takes the permissions that mode lacks from the group and the other users of s. Because
// an owner cannot be excluded, it returns PermissionDenied if s belongs to another user than c's,
// unless mode lets the group read and c's user is in the group of s.
func Restrict(ctx context.Context, c *client.Client, s *dfs.FileStatus, mode uint32) error {
	who := c.Identity()
	shared := mode&0o040 != 0 && who.MemberOf(s.Group)
	if s.Owner != who.User && !shared {
		return dfs.Errorf(dfs.PermissionDenied, "restrict access to", string(s.Path),
			"it belongs to %q, who would keep access: remove it first, or send no ACL or mode", s.Owner)
	}

	excess := s.Mode &^ mode & 0o077
	if excess == 0 || (s.Owner != who.User && excess&0o044 == 0) {
		return nil
	}
	return c.SetAttr(ctx, string(s.Path), client.Attributes{Mode: new(s.Mode &^ excess), Only: s.ID})
}

// create starts the write. A write in place first waits for another one.
func (p Put) create(ctx context.Context, c *client.Client) (*client.Writer, error) {
	for attempt, began := 1, time.Now(); ; attempt++ {
		late := time.Since(began) > TakeoverAfter
		opts, err := p.conditions(ctx, c)
		if err != nil {
			return nil, err
		}

		if !p.InPlace {
			opts = append(opts, client.WithAtomic())
		}
		if !late {
			opts = append(opts, client.WithoutTakeover())
		}

		w, err := c.Create(ctx, string(p.Path), append(opts, p.Options...)...)
		raced := p.Prepare != nil && p.lostRace(err)
		if !raced && !dfs.IsKind(err, dfs.Incomplete) {
			return w, err
		}

		if late || retryBackoff.Wait(ctx, realHost, attempt) != nil {
			return nil, dfs.Errorf(dfs.Incomplete, "write", string(p.Path),
				"another client is writing the file: try again")
		}
	}
}

// conditions returns the options that tie the write to the file that Prepare and Restrict have
// accepted.
func (p Put) conditions(ctx context.Context, c *client.Client) ([]client.CreateOption, error) {
	if p.Prepare == nil && !p.confidential() {
		return []client.CreateOption{client.WithOverwrite(), client.WithSources(p.Sources...)}, nil
	}

	current, err := c.Stat(ctx, string(p.Path))
	switch {
	case IsAbsent(err):
		current = nil
	case err != nil:
		return nil, err
	case current.IsDir():
		return nil, dfs.Errorf(dfs.IsDirectory, "write", string(p.Path), "a directory has this name")
	case !current.Completed && p.Prepare != nil:
		current = nil
	}

	sources := p.Sources
	if p.Prepare != nil {
		sources, err = p.Prepare(current)
		if err != nil {
			return nil, err
		}
	}

	opts := []client.CreateOption{client.WithSources(sources...)}
	if current == nil {
		return opts, nil
	}
	if current.Type != dfs.TypeFile {
		return nil, dfs.Errorf(dfs.AlreadyExists, "write", string(p.Path), "it is not a regular file: remove it first")
	}

	if p.confidential() {
		if err := Restrict(ctx, c, current, *p.Mode); err != nil {
			return nil, err
		}
	}

	version := current.File()
	if p.Prepare == nil {
		version.Version = 0 // Any version of the file has the same permissions.
	}
	return append(opts, client.WithIfVersion(version)), nil
}

// Whole returns a file as a source.
func Whole(s *dfs.FileStatus) client.Source { return client.Source{File: s, Length: s.Length} }

// ErrBody wraps the errors of a reader from RequestBody.
var ErrBody = errors.New("the request's body ended early or could not be read")

// ErrBodyLength is the ErrBody of a body that is shorter or longer than its request says.
var ErrBodyLength = fmt.Errorf("%w: it does not have the declared length", ErrBody)

// RequestBody returns a reader whose errors can be told from those of the cluster. Unless length is
// negative, it fails if r does not have exactly that many bytes.
func RequestBody(r io.Reader, length int64) io.Reader {
	return &requestBody{r: r, left: length, exact: length >= 0}
}

type requestBody struct {
	r     io.Reader
	left  int64
	exact bool
	err   error // the first error, including io.EOF, which all later reads return
}

func (b *requestBody) Read(p []byte) (int, error) {
	if b.err != nil {
		return 0, b.err
	}

	n, err := b.r.Read(p)
	b.left -= int64(n)
	if err != nil && err != io.EOF {
		err = fmt.Errorf("%w: %w", ErrBody, err)
	} else if b.exact && (b.left < 0 || (b.left > 0 && err == io.EOF)) {
		err = ErrBodyLength
	}
	b.err = err
	return n, err
}

// Usage returns the totals of the tree at p, after syncing it if it is stale or not wholly loaded.
// If that sync fails, it returns the known totals, unless they lack a directory's entries.
func Usage(ctx context.Context, c auth.Caller, p dfs.Path) (*proto.Usage, error) {
	s, err := Stat(ctx, c, p)
	if err != nil {
		return nil, err
	}

	u, err := admin.For(c.Client).KnownUsage(ctx, s.Path)
	if err != nil || (u.Unloaded == 0 && !u.Stale) {
		return u, err
	}

	_, loadErr := c.LoadMetadata(ctx, string(s.Path), true)
	u, err = admin.For(c.Client).KnownUsage(ctx, s.Path)
	if err == nil && loadErr != nil && u.Unloaded > 0 {
		return nil, loadErr
	}
	return u, err
}

// Block is a range of a file, with the addresses of the workers that cache it.
type Block struct {
	Offset  int64    `json:"offset"`
	Length  int64    `json:"length"`
	Workers []string `json:"workers"`
}

// Blocks returns all blocks of the file s.
func Blocks(ctx context.Context, c *client.Client, s *dfs.FileStatus) ([]Block, error) {
	located, err := c.Locate(ctx, string(s.Path))
	if err != nil {
		return nil, err
	}

	workers, err := admin.For(c).Workers(ctx)
	if err != nil {
		return nil, err
	}

	addresses := map[dfs.WorkerID]string{}
	blocks := make([]Block, s.Blocks())

	for _, w := range workers {
		if w.Live {
			addresses[w.ID] = w.Address
		}
	}

	for i := range blocks {
		offset := int64(i) * s.BlockSize
		blocks[i] = Block{offset, min(s.BlockSize, s.Length-offset), []string{}}
	}

	for _, l := range located {
		for _, id := range l.Workers {
			if address, live := addresses[id]; live && int(l.Index) < len(blocks) { // The file may have been replaced.
				blocks[l.Index].Workers = append(blocks[l.Index].Workers, address)
			}
		}
	}
	return blocks, nil
}
