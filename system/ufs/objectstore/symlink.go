package objectstore

import (
	"bytes"
	"cmp"
	"context"
	"net/url"
	"slices"
	"strings"
	"sync"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/ufs"
)

// A symbolic link is an object that has the size ufs.SymlinkObjectBytes, the content type
// symlinkType, and its target in the metadata symlinkKey. The content repeats the target, so that
// links with different targets have different versions, and every condition and comparison that
// protects a file protects a link too. See docs/design/stores.md.
const (
	symlinkType = "inode/symlink"
	symlinkKey  = "--symlink-target" // as in GeeseFS; the value is escaped as the path of a URL is

	// defaultMetadataValueBytes leaves room for symlinkKey in the 2 KiB of metadata that S3 allows.
	defaultMetadataValueBytes = 2000
	// symlinkParallelism is the number of HEADs that one page of a listing sends at a time.
	symlinkParallelism = 32
	// maxExaminedBytes bounds the memory of examinedObjects.
	maxExaminedBytes = 32 << 20
)

// WritesSymlinks implements ufs.SymlinkWriter.
func (*Store) WritesSymlinks() {}

// createSymlink returns a writer that needs only a commit to create a link at path.
func (s *Store) createSymlink(ctx context.Context, path, target string) (ufs.Writer, error) {
	escaped := (&url.URL{Path: target}).EscapedPath()
	limit := cmp.Or(s.cfg.MetadataValueBytes, defaultMetadataValueBytes)
	if len(escaped) > limit {
		return nil, dfs.Errorf(dfs.NameTooLong, "write", path,
			"its target takes %d bytes in the object's metadata, and the store allows %d: shorten the target",
			len(escaped), limit)
	}

	content := bytes.Repeat([]byte(" "), ufs.SymlinkObjectBytes)
	copy(content, "This object is a symbolic link to\n"+target+"\n")

	properties := dfs.Properties{
		Headers:  map[string]string{dfs.HeaderContentType: symlinkType},
		Metadata: map[string]string{symlinkKey: escaped},
	}
	return &writer{
		s: s, ctx: ctx, path: path, buffer: &partBuffer{s: s, data: content}, properties: properties,
		symlink: target, sealed: true,
	}, nil
}

// targetOf returns the target of o, a result of Bucket.Head, or "" if o is not a valid link.
func targetOf(o Object) string {
	if !mayBeSymlink(o) || o.Properties == nil || o.Properties.Headers[dfs.HeaderContentType] != symlinkType {
		return ""
	}

	target, err := url.PathUnescape(o.Properties.Metadata[symlinkKey])
	if err != nil || len(target) >= dfs.MaxLinkBytes || strings.Contains(target, "\x00") {
		return ""
	}
	return target
}

func mayBeSymlink(o Object) bool {
	return o.Size == ufs.SymlinkObjectBytes && !strings.HasSuffix(o.Key, "/")
}

// preventSymlink returns p with another content type if a file of the right size would pass for a
// link. The writer of a file chooses its properties, but must not be able to create a link that way.
func preventSymlink(p dfs.Properties) dfs.Properties {
	if strings.Contains(strings.ToLower(p.Headers[dfs.HeaderContentType]), symlinkType) {
		return withContentType(p, "application/octet-stream")
	}
	return p
}

// findSymlinks sets Object.Symlink for the links among the objects of a listing, which it modifies.
// It sends a HEAD for each object that has the size of a link, unless it has examined that object
// before. The result omits those that have been deleted meanwhile.
func (s *Store) findSymlinks(ctx context.Context, objects []Object) ([]Object, error) {
	var err error
	heads := host.NewGroup(s.h, symlinkParallelism)
	for i := 0; i < len(objects) && err == nil; i++ {
		o := &objects[i]
		if !mayBeSymlink(*o) {
			continue
		}

		var known bool
		o.Symlink, known = s.examined.target(*o)
		if !known {
			err = heads.Go(ctx, "objectstore-symlink", func() error { return s.examine(ctx, o) })
		}
	}

	if err := cmp.Or(heads.Wait(context.WithoutCancel(ctx)), err); err != nil {
		return nil, err
	}
	return slices.DeleteFunc(objects, func(o Object) bool { return o.Key == "" }), nil
}

// examine updates o, an object of a listing, from a HEAD. It clears o if the object is gone.
func (s *Store) examine(ctx context.Context, o *Object) error {
	now, err := s.head(ctx, "list", o.Key)
	switch {
	case dfs.IsKind(err, dfs.NotFound):
		*o = Object{}
	case transient(err):
		return err
	case err != nil:
		// One unreadable object must not hide its directory. Reading it will report the problem.
	case now.Version != o.Version:
		now.Properties, now.TagCount = nil, 0
		*o = now
	default:
		o.Symlink = now.Symlink
		s.examined.add(*o)
	}
	return nil
}

// examinedObjects remembers which objects of listings were links. It forgets all of them when it
// is full. It is safe for concurrent use.
type examinedObjects struct {
	mu        sync.Mutex
	targets   map[objectState]string // empty for a file
	sizeBytes int
}

// objectState identifies an object and its metadata. In S3, new metadata changes only the time.
type objectState struct {
	key, version string
	modTimeNanos int64
}

func stateOf(o Object) objectState { return objectState{o.Key, o.Version, o.ModTime.UnixNano()} }

func (e *examinedObjects) target(o Object) (target string, known bool) {
	e.mu.Lock()
	defer e.mu.Unlock()

	target, known = e.targets[stateOf(o)]
	return target, known
}

func (e *examinedObjects) add(o Object) {
	const overheadBytes = 100
	e.mu.Lock()
	defer e.mu.Unlock()

	if e.targets == nil || e.sizeBytes > maxExaminedBytes {
		e.targets = map[objectState]string{}
		e.sizeBytes = 0
	}
	e.targets[stateOf(o)] = o.Symlink
	e.sizeBytes += overheadBytes + len(o.Key) + len(o.Version) + len(o.Symlink)
}
