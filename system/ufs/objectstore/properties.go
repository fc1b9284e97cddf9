package objectstore

import (
	"cmp"
	"context"
	"maps"
	"strings"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// Tagger is implemented by buckets whose objects can have tags.
type Tagger interface {
	// Tags returns the tags of an object.
	Tags(ctx context.Context, key string) (map[string]string, error)
	// SetTags replaces the tags of an object, and does not change its version.
	SetTags(ctx context.Context, key string, tags map[string]string) error
}

// Tags implements ufs.Tagger.
func (s *Store) Tags(ctx context.Context, path string) (map[string]string, error) {
	const op = "read tags"
	tagger, ok := s.bucket().(Tagger)
	if !ok {
		return nil, ufs.ErrNoTags(path)
	}
	if err := s.begin(ctx, op, path); err != nil {
		return nil, err
	}

	tags, err := tagger.Tags(ctx, s.key(path))
	return tags, s.convert(err, op, s.key(path))
}

// SetTags implements ufs.Tagger.
func (s *Store) SetTags(ctx context.Context, path string, tags map[string]string) error {
	const op = "set tags"
	tagger, ok := s.bucket().(Tagger)
	if !ok {
		return ufs.ErrNoTags(path)
	}
	if err := s.begin(ctx, op, path); err != nil {
		return err
	}
	return s.convert(tagger.SetTags(ctx, s.key(path), tags), op, s.key(path))
}

// findReplaced returns the object that w would replace at name. It returns the zero value if there
// is none. seen is false if w can do without the object and the store refuses to show it, as it
// does to a mount that may only write.
func (w *writer) findReplaced(ctx context.Context, name string) (old Object, seen bool, err error) {
	old, _, err = w.s.find(ctx, "write", w.s.key(name))
	refused := dfs.IsKind(err, dfs.PermissionDenied) || dfs.IsKind(err, dfs.UnderStore)
	if refused && !w.properties.InStore {
		return Object{}, false, nil
	}
	return old, err == nil, err
}

// completeBody gives an object of a single part its properties, just before it is committed at name
// on the condition c. It reports whether it has checked c.
func (w *writer) completeBody(ctx context.Context, name string, c ufs.Condition) (checked bool, err error) {
	if w.commit.uncertain { // The object may be this writer's own, so repeat the same request.
		return false, nil
	}

	w.body.Properties, checked, err = w.propertiesAt(ctx, name, c)
	if w.symlink == "" && len(w.body.Data) == ufs.SymlinkObjectBytes {
		w.body.Properties = preventSymlink(w.body.Properties)
	}
	return checked, err
}

// propertiesAt returns the properties of an object that one request writes at name, on the condition
// c. It reports whether it has checked c, which it does if it needs the object that is replaced.
func (w *writer) propertiesAt(
	ctx context.Context, name string, c ufs.Condition,
) (p dfs.Properties, checked bool, err error) {
	var old Object
	if !c.Absent {
		old, checked, err = w.findReplaced(ctx, name)
	}
	if checked {
		err = checkCondition(c, name, old)
	}
	if err != nil {
		return p, false, err
	}

	p, err = w.s.propertiesFor(ctx, name, w.properties, old)
	return p, checked, err
}

// checkEncryption refuses to complete an upload over an object that has appeared since its start,
// and whose encryption it would drop.
func (w *writer) checkEncryption(ctx context.Context, c ufs.Condition) error {
	if c.Fingerprint == "" || c.Fingerprint == w.replaces || w.commit.uncertain {
		return nil
	}

	old, _, err := w.findReplaced(ctx, w.path)
	if err != nil {
		return err
	}

	wanted, err := w.s.propertiesFor(ctx, w.path, w.properties, old)
	if err == nil && encryptionRank(wanted.Storage) > encryptionRank(w.encryption) {
		return withCause(dfs.Errorf(dfs.Conflict, "commit", w.path,
			"another program has put an encrypted object there during the upload: write it again"), ufs.ErrCannotMove)
	}
	return err
}

// propertiesFor returns the properties of a new object at name, for which the writer has given p.
// old is a result of Head for the object that it replaces, or the zero value.
func (s *Store) propertiesFor(ctx context.Context, name string, p dfs.Properties, old Object) (dfs.Properties, error) {
	switch {
	case old.Properties == nil, old.Symlink != "":
	case p.InStore:
		p = old.Properties.Edited()
		if old.TagCount > 0 {
			var err error
			p.Tags, err = s.Tags(ctx, name)
			if err != nil {
				return p, err
			}
		}
	case p.Storage.Service == "" && p.Storage.Encryption != "": // The writer has chosen the encryption.
	default:
		chosen := ChooseStorage(s.cfg.Storage, p.Storage)
		if encryptionRank(old.Properties.Storage) > encryptionRank(chosen) {
			p.Storage = old.Properties.Storage
			p.Storage.Class = chosen.Class
		}
	}

	if p.Headers[dfs.HeaderContentType] == "" {
		p = withContentType(p, dfs.GuessContentType(name))
	}

	if p.Storage.Service != "" && ufs.IsArchiveClass(p.Storage.Class) { // Nobody could read the new object.
		p.Storage.Class = ""
	}

	var err error
	p.Storage, err = s.withoutDefault(ctx, p.Storage)
	return p, err
}

func withContentType(p dfs.Properties, contentType string) dfs.Properties {
	headers := map[string]string{}
	maps.Copy(headers, p.Headers)
	headers[dfs.HeaderContentType] = contentType
	p.Headers = headers
	return p
}

// ChooseStorage returns how a new object is stored in a mount. defaults has the mount's options,
// its service and its bucket. wanted comes from the object's writer or from its source:
//
//   - What comes from the same bucket or from the writer takes precedence over the defaults.
//   - What comes from another bucket applies only where the mount has no default.
//   - What comes from another service does not apply, because classes and keys differ there.
//
// A default that names a key never yields to encryption without one.
func ChooseStorage(defaults, wanted dfs.Storage) dfs.Storage {
	requested := wanted.Service == "" && strings.HasPrefix(defaults.Service, ServiceS3)
	if !requested && wanted.Service != defaults.Service {
		return defaults
	}

	first, second := defaults, wanted
	if requested || wanted.Bucket == defaults.Bucket {
		first, second = wanted, defaults
	}

	chosen := first
	if encryptionRank(second) > encryptionRank(first) {
		chosen = second
	}
	chosen.Class = cmp.Or(first.Class, second.Class)
	return chosen
}

// KeepEncryption returns how to store an object that replaces another: as own says, but with the
// other's encryption if that restricts access further.
func KeepEncryption(own, replaced dfs.Storage) dfs.Storage {
	if encryptionRank(replaced) <= encryptionRank(own) {
		return own
	}
	replaced.Class = own.Class
	return replaced
}

// encryptionRank orders kinds of encryption by how far they restrict access to an object.
func encryptionRank(s dfs.Storage) int {
	switch {
	case s.Key != "":
		return 3
	case usesKMS(s):
		return 2
	case s.Encryption != "":
		return 1
	}
	return 0
}

// usesKMS reports whether S3 encrypts an object with a key management service. Its ETag is then not
// the MD5 hash of its content.
func usesKMS(s dfs.Storage) bool { return strings.HasPrefix(s.Encryption, "aws:kms") }

// ServiceS3 is the kind of the services that speak S3.
const ServiceS3 = "s3"

// ServiceName returns a value for dfs.Storage.Service. It has a hash of the address, because all
// readers of an object can see it.
func ServiceName(kind, address string) string { return kind + "-" + ufs.Digest(address) }

// HeadersIn returns the content headers for which get returns a value.
func HeadersIn(get func(name string) string) map[string]string {
	headers := map[string]string{}
	for _, name := range dfs.ContentHeaders {
		if value := get(name); value != "" {
			headers[name] = value
		}
	}
	return headers
}
