package s3api

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/versity/versitygw/s3response"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/gateway/auth"
	"github.com/forebay/forebay/system/gateway/internal/object"
)

// page is one page of a listing.
type page struct {
	objects  []listed
	prefixes []string
	next     string // the last key or prefix if there are more, otherwise ""
	denied   bool   // a directory was skipped because it may not be read
}

// listed is an object in a listing.
type listed struct {
	key string
	*dfs.FileStatus
}

// lister walks a bucket in S3 key order. That differs from the name order of a directory listing:
// the directory "a" comes after the file "a-b", because its keys begin with "a/" and "-" sorts
// before "/". A lister holds one page of entries for each level of the tree.
type lister struct {
	*request
	page
	prefix, delimiter string
	limit             int
	from              string    // the smallest key that is still wanted
	last              string    // the last key or prefix in the page
	began             time.Time // of the first page
	// whole means that directories are synced as a whole, because the listing needs more than a
	// page of the under store's.
	whole bool
}

// Results of the walk other than failures.
var (
	errPageFull = errors.New("the page is full")
	errSeek     = errors.New("the walk must start again at lister.from")
)

// maxSkipped is the number of consecutive entries before lister.from that the walk skips. Beyond
// that, it is faster to restart the walk at lister.from than to keep reading.
const maxSkipped = 1000

// list returns up to limit objects and common prefixes that are greater than after.
// If after is the end of an earlier page, began is the time of the first one, and otherwise zero.
func (r *request) list(prefix, delimiter, after string, began time.Time, limit int) (page, error) {
	l := &lister{request: r, prefix: prefix, delimiter: delimiter, limit: limit, from: prefix, began: began}
	if began.IsZero() {
		l.began = time.Now()
	} else {
		l.whole = prefix == "" || strings.HasSuffix(prefix, "/")
	}

	if after != "" {
		l.from = max(prefix, after+"\x00")
		if common, ok := l.commonPrefix(after); ok {
			l.from = successor(common)
		}
	}

	dir, key := directoryOf(r.bucket, prefix)
	if strings.Contains(prefix[len(key):], "/") { // Only keys that are not paths can have this prefix.
		l.whole = true
	}

	if err := r.c.CheckRead(dir); err != nil || limit == 0 {
		return page{}, err
	}

	s, err := r.c.Stat(r.ctx, string(dir), client.AsBulkWork()) // Its listing asks the store.
	if dfs.IsKind(err, dfs.NotDirectory) || (err == nil && !s.IsDir()) {
		s, err = r.c.Stat(r.ctx, string(dir)) // The file may have become a directory.
	}
	if object.IsAbsent(err) || (err == nil && !s.IsDir()) {
		return page{}, nil
	}

	for err == nil || errors.Is(err, errSeek) {
		if err = l.directory(s, key); err == nil || errors.Is(err, errPageFull) {
			return l.page, nil
		}
	}
	return page{}, err
}

// directoryOf returns the deepest directory that could hold all keys with a prefix, and its key.
func directoryOf(bucket dfs.Path, prefix string) (dir dfs.Path, key string) {
	for key = prefix; ; key = key[:len(key)-1] {
		key = key[:strings.LastIndexByte(key, '/')+1]
		if key == "" {
			return bucket, ""
		}
		if dir, _, err := pathOf(bucket, key); err == nil {
			return dir, key
		}
	}
}

// successor returns the smallest string that is greater than all valid keys with the given prefix.
func successor(prefix string) string { return prefix + "\xff" }

// validPrefix returns the longest prefix of s that is valid UTF-8.
func validPrefix(s string) string {
	for i, r := range s {
		if _, size := utf8.DecodeRuneInString(s[i:]); r == utf8.RuneError && size == 1 {
			return s[:i]
		}
	}
	return s
}

// commonPrefix returns the prefix under which key is grouped, if there is one.
func (l *lister) commonPrefix(key string) (string, bool) {
	rest, ok := strings.CutPrefix(key, l.prefix)
	if i := strings.Index(rest, l.delimiter); ok && l.delimiter != "" && i >= 0 {
		return key[:len(l.prefix)+i+len(l.delimiter)], true
	}
	return "", false
}

// add adds an object, or the common prefix of its key.
func (l *lister) add(key string, s *dfs.FileStatus) error {
	if len(l.objects)+len(l.prefixes) == l.limit {
		l.next = l.last
		return errPageFull
	}

	if common, ok := l.commonPrefix(key); ok {
		l.prefixes, l.last, l.from = append(l.prefixes, common), common, successor(common)
	} else {
		l.objects = append(l.objects, listed{key, s})
		l.last = key
		l.from = key + "\x00"
	}
	return nil
}

// wants reports whether the directory with the given key may have wanted keys.
func (l *lister) wants(dir string) bool {
	return l.from <= dir || (strings.HasPrefix(l.from, dir) && l.from != successor(dir))
}

// directory adds the wanted keys of the directory s, whose own key is key.
func (l *lister) directory(s *dfs.FileStatus, key string) error {
	if !l.wants(key) {
		return nil
	}

	own := key != "" && key >= l.from // The key of the directory itself is wanted.
	if _, grouped := l.commonPrefix(key); own && (grouped || s.Xattr[metadataXattr] != nil) {
		if err := l.add(key, s); err != nil || grouped {
			return err
		}
		own = false
	}

	from, empty := "", true
	if strings.HasPrefix(l.from, key) {
		from, _, _ = strings.Cut(strings.TrimRight(validPrefix(l.from[len(key):]), "\x00"), "/")
	}

	var held []*dfs.FileStatus // directories deferred to keep key order; each name is a prefix of the next
	release := func(before string) error {
		for n := len(held); n > 0 && held[n-1].Name+"/" < before; n = len(held) {
			dir := held[n-1]
			held = held[:n-1]
			if err := l.subdirectory(dir, key+dir.Name+"/"); err != nil {
				return err
			}
		}
		return nil
	}

	skipped, began := 0, l.from
	until := "" // if not empty, the last key in s that has been synced
	var unmappable error
	opts := append(l.syncOptions(key, &until),
		client.WithUnmappable(func(u dfs.Unmappable) { unmappable = l.checkUnmappable(key, u) }))
	err := l.entries(s.Path, from, opts, func(e *dfs.FileStatus) error {
		if unmappable != nil {
			return unmappable
		}
		if until != "" && e.Name > until {
			return errEndOfPrefix
		}
		if l.hides(e, key) {
			return nil
		}

		empty = false
		if err := release(e.Name); err != nil {
			return err
		}

		switch name := key + e.Name; {
		case !strings.HasPrefix(name, l.prefix) && name > l.prefix:
			return errEndOfPrefix
		case !strings.HasPrefix(name, l.prefix) || isReserved(e.Name):
		case e.IsDir() && l.wants(name+"/"):
			held = append(held, e)
		case name >= l.from:
			skipped = 0
			return l.file(name, e)
		case skipped >= maxSkipped && l.from != began:
			return errSeek
		default:
			skipped++
		}
		return nil
	})

	switch ended := err == nil || errors.Is(err, errEndOfPrefix); {
	case unmappable != nil:
		return unmappable
	case ended && until != "":
		return cmp.Or(release(until+"\x00"), l.passSyncedPage())
	case ended:
		err = release("\xff")
	}

	if err == nil && own && empty {
		err = l.add(key, s)
	}
	return err
}

// syncOptions returns the options that sync what the listing needs of the directory with the given
// key. If that is only a part, they set *until.
func (l *lister) syncOptions(key string, until *string) []client.ListOption {
	opts := []client.ListOption{client.WithinWalk(l.began)}
	if l.whole {
		return opts
	}

	names := ""
	if rest, ok := strings.CutPrefix(l.prefix, key); ok {
		names, _, _ = strings.Cut(validPrefix(rest), "\x00")
	}
	return append(opts, client.WithPartialSync(names, func(last string) { *until = last }))
}

// passSyncedPage is called at the end of a partial sync. It ends a page that is full, and otherwise
// starts the walk again, with syncs of whole directories.
func (l *lister) passSyncedPage() error {
	if len(l.objects)+len(l.prefixes) == l.limit {
		l.next = l.last
		return errPageFull
	}

	l.whole = true
	return errSeek
}

// subdirectory is like directory, but skips a directory that the caller may not read. One that the
// store refuses to list fails the listing. With PartialListings it is skipped too, unless the store
// refuses everything, as when its credentials have expired.
func (l *lister) subdirectory(s *dfs.FileStatus, key string) error {
	denial := l.directory(s, key)
	if !dfs.IsKind(denial, dfs.PermissionDenied) {
		return denial
	}
	l.denied = true

	// This needs the same permissions as a listing, but does not list the store.
	if _, err := admin.For(l.c.Client).ShallowUsage(l.ctx, s.Path); dfs.IsKind(err, dfs.PermissionDenied) {
		return nil
	}

	if !l.PartialListings || s.MountPoint || !l.storeAnswers(s.Path.Parent()) {
		return l.convert(denial) // The result has no kind, so the ancestors are not skipped for it.
	}

	l.Log.Warn("an S3 listing omits a directory that its under store refuses to list", "path", s.Path, "error", denial)
	return nil
}

// storeAnswers reports whether the under store can look up a name in dir now.
func (l *lister) storeAnswers(dir dfs.Path) bool {
	_, err := l.c.Stat(l.ctx, string(dir.Join(uploadPrefix+"probe")), client.WithSyncInterval(0))
	return err == nil || object.IsAbsent(err)
}

var errEndOfPrefix = errors.New("no later entry has the prefix")

// entries calls visit for the entries of dir in name order, starting at the name from, but first
// for those of earlierEntries.
func (l *lister) entries(
	dir dfs.Path, from string, opts []client.ListOption, visit func(*dfs.FileStatus) error,
) error {
	// The listing comes first, because it syncs the directory.
	earlier := sync.OnceValue(func() error { return l.earlierEntries(dir, from, visit) })
	for s, err := range l.c.List(l.ctx, string(dir), append(opts, client.WithStartAfter(from))...) {
		if object.IsAbsent(err) || (err == nil && s.Path == dir) { // The directory was removed or replaced.
			return nil
		}
		if err == nil {
			err = earlier()
		}
		if err == nil {
			err = visit(s)
		}
		if err != nil {
			return err
		}
	}
	return earlier()
}

// earlierEntries calls visit for the entry of dir called from, and for those whose names sort
// before from but whose keys may not: if from is "a-b", the directory "a" is still needed, because
// "a/" sorts after "a-b".
func (l *lister) earlierEntries(dir dfs.Path, from string, visit func(*dfs.FileStatus) error) error {
	for i := 1; i <= min(len(from), dfs.MaxNameBytes); i++ {
		if (i < len(from) && from[i] >= '/') || dfs.CheckName(from[:i]) != nil {
			continue
		}

		s, err := l.statListed(dir.Join(from[:i]))
		if err == nil {
			err = visit(s)
		} else if object.IsAbsent(err) || dfs.IsKind(err, dfs.NameTooLong) {
			err = nil
		}

		if err != nil {
			return err
		}
	}
	return nil
}

// file adds a file, or the file that a symbolic link points to. It omits anything else.
func (l *lister) file(key string, s *dfs.FileStatus) (err error) {
	if s.Symlink() != "" {
		s, err = object.Stat(l.ctx, l.c, s.Path)
		if object.IsAbsent(err) || dfs.IsKind(err, dfs.InvalidArgument) || dfs.IsKind(err, dfs.PermissionDenied) ||
			errors.Is(err, auth.ErrUnauthenticated) {
			return nil
		}
	}

	if err != nil || s.Type != dfs.TypeFile || !s.Completed {
		return err
	}
	return l.add(key, s)
}

// contents returns the objects and prefixes of a page.
func (p page) contents(withOwner bool) (objects []s3response.Object, prefixes []types.CommonPrefix) {
	for _, s := range p.objects {
		o := s3response.Object{
			Key: &s.key, ETag: new(etagOf(s.FileStatus)), Size: &s.Length, LastModified: new(s.ModTime.UTC()),
			StorageClass: types.ObjectStorageClass(cmp.Or(s.StorageClass, standardClass)),
		}
		if c := metadataOf(s.FileStatus).Checksum; c.Value != "" {
			o.ChecksumAlgorithm, o.ChecksumType = []types.ChecksumAlgorithm{c.Algorithm}, c.Type
		}
		if withOwner {
			o.Owner = &types.Owner{ID: &s.Owner, DisplayName: &s.Owner}
		}
		objects = append(objects, o)
	}

	for _, prefix := range p.prefixes {
		prefixes = append(prefixes, types.CommonPrefix{Prefix: &prefix})
	}
	return objects, prefixes
}

// ListObjects returns one page of keys.
func (b *store) ListObjects(ctx context.Context, in *s3.ListObjectsInput) (s3response.ListObjectsResult, error) {
	return serve(ctx, b, in.Bucket, func(r *request) (s3response.ListObjectsResult, error) {
		p, err := r.list(text(in.Prefix), text(in.Delimiter), text(in.Marker), time.Time{}, int(*in.MaxKeys))
		out := s3response.ListObjectsResult{
			Name: in.Bucket, Prefix: new(text(in.Prefix)), Delimiter: optional(text(in.Delimiter)), MaxKeys: in.MaxKeys,
			Marker: new(text(in.Marker)), NextMarker: optional(p.next), IsTruncated: new(p.next != ""),
		}
		out.Contents, out.CommonPrefixes = p.contents(true)
		return out, err
	})
}

// tokenFormat is the first byte of a continuation token. No key begins with it.
const tokenFormat = 0xff

// continuationToken returns the token for the page after the key last, or "" if that is empty. It
// is in base64, because XML cannot represent every key. It also has the time of the first page, so
// that all pages can share one sync.
func continuationToken(last string, began time.Time) string {
	if last == "" {
		return ""
	}
	token := binary.BigEndian.AppendUint64([]byte{tokenFormat}, uint64(began.UnixNano()))
	return base64.RawURLEncoding.EncodeToString(append(token, last...))
}

// parseContinuationToken reverses continuationToken.
func parseContinuationToken(token string) (last string, began time.Time, _ error) {
	if token == "" {
		return "", time.Time{}, nil
	}

	const headerBytes = 9
	data, err := base64.RawURLEncoding.DecodeString(token)
	if err != nil || len(data) <= headerBytes || data[0] != tokenFormat {
		return "", time.Time{}, invalidArgument("The continuation token provided is incorrect")
	}
	return string(data[headerBytes:]), time.Unix(0, int64(binary.BigEndian.Uint64(data[1:]))), nil
}

// ListObjectsV2 returns one page of keys.
func (b *store) ListObjectsV2(ctx context.Context, in *s3.ListObjectsV2Input) (s3response.ListObjectsV2Result, error) {
	return serve(ctx, b, in.Bucket, func(r *request) (out s3response.ListObjectsV2Result, err error) {
		last, began, err := parseContinuationToken(text(in.ContinuationToken))
		if err != nil {
			return out, err
		}

		first := cmp.Or(began, time.Now())
		p, err := r.list(text(in.Prefix), text(in.Delimiter), max(last, text(in.StartAfter)), began, int(*in.MaxKeys))
		out = s3response.ListObjectsV2Result{
			Name: in.Bucket, Prefix: new(text(in.Prefix)), Delimiter: optional(text(in.Delimiter)), MaxKeys: in.MaxKeys,
			StartAfter: optional(text(in.StartAfter)), ContinuationToken: parameter(ctx, "continuation-token"),
			NextContinuationToken: optional(continuationToken(p.next, first)),
			IsTruncated:           new(p.next != ""), KeyCount: new(int32(len(p.objects) + len(p.prefixes))),
		}

		out.Contents, out.CommonPrefixes = p.contents(in.FetchOwner != nil && *in.FetchOwner)
		return out, err
	})
}

// ListObjectVersions returns one page of keys, each with the version "null".
func (b *store) ListObjectVersions(
	ctx context.Context, in *s3.ListObjectVersionsInput,
) (s3response.ListVersionsResult, error) {
	return serve(ctx, b, in.Bucket, func(r *request) (s3response.ListVersionsResult, error) {
		if err := checkVersion(text(in.VersionIdMarker)); err != nil {
			return s3response.ListVersionsResult{}, err
		}

		p, err := r.list(text(in.Prefix), text(in.Delimiter), text(in.KeyMarker), time.Time{}, int(*in.MaxKeys))
		objects, prefixes := p.contents(true)
		out := s3response.ListVersionsResult{
			Name: in.Bucket, Prefix: new(text(in.Prefix)), Delimiter: optional(text(in.Delimiter)), MaxKeys: in.MaxKeys,
			KeyMarker: new(text(in.KeyMarker)), NextKeyMarker: optional(p.next), IsTruncated: new(p.next != ""),
			VersionIdMarker: in.VersionIdMarker, CommonPrefixes: prefixes,
		}

		if p.next != "" {
			out.NextVersionIdMarker = new("null")
		}

		for _, o := range objects {
			out.Versions = append(out.Versions, s3response.ObjectVersion{
				Key: o.Key, ETag: o.ETag, Size: o.Size, LastModified: o.LastModified, Owner: o.Owner,
				IsLatest:  new(true),
				VersionId: new("null"), StorageClass: types.ObjectVersionStorageClass(o.StorageClass),
				ChecksumAlgorithm: o.ChecksumAlgorithm, ChecksumType: o.ChecksumType,
			})
		}
		return out, err
	})
}
