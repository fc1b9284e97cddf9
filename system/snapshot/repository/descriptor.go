package repository

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"strconv"
	"strings"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/snapshot"
	"github.com/forebay/forebay/system/snapshot/manifest"
	"github.com/forebay/forebay/system/ufs"
)

const (
	descriptorsDir     = "snapshots"
	descriptorFormat   = 1
	maxDescriptorBytes = 64 << 10
	digestPrefix       = "sha256:"
	opReadDescriptor   = "read descriptor"
)

// descriptor is the stored form of a snapshot. Its object has the snapshot's name.
type descriptor struct {
	Format      int       `json:"format"`
	ID          uint64    `json:"id,string"`
	Directory   string    `json:"directory,omitempty"` // empty for the directory that has the repository
	Created     time.Time `json:"created"`
	Owner       string    `json:"owner"`
	Group       string    `json:"group"`
	Mode        string    `json:"mode"` // octal
	Protection  string    `json:"protection"`
	Digest      string    `json:"digest"`
	RootSize    int64     `json:"rootSize"`
	RootLevel   uint32    `json:"rootLevel"`
	Files       int64     `json:"files"`
	Directories int64     `json:"directories"`
	Bytes       int64     `json:"bytes"`
}

const protectionPrefix = "SNAPSHOT_PROTECTION_"

// ProtectionText returns "none", "versions" or "copies".
func ProtectionText(p proto.SnapshotProtection) string {
	return strings.ToLower(strings.TrimPrefix(p.String(), protectionPrefix))
}

// DigestText returns a digest in the form "sha256:HEX".
func DigestText(digest []byte) string { return digestPrefix + hex.EncodeToString(digest) }

// ParseDigest is the inverse of DigestText.
func ParseDigest(text string) ([]byte, error) {
	digits, ok := strings.CutPrefix(text, digestPrefix)
	digest, err := hex.DecodeString(digits)
	if !ok || err != nil || len(digest) != sha256.Size {
		return nil, dfs.Errorf(dfs.InvalidArgument, "parse digest", "",
			"want %s and 64 hexadecimal digits", digestPrefix)
	}
	return digest, nil
}

func descriptorPath(name string) string { return descriptorsDir + "/" + name }

func encodeDescriptor(s *proto.DatasetSnapshot) []byte {
	root := s.Source.Root
	d := descriptor{
		Format: descriptorFormat, ID: s.Source.Id, Created: time.Unix(0, s.Created).UTC(),
		Owner: s.Owner, Group: s.Group, Mode: fmt.Sprintf("%04o", s.Mode),
		Protection: ProtectionText(s.Protection), Digest: DigestText(root.Digest), RootSize: root.Size,
		RootLevel: root.Level, Files: root.Files, Directories: root.Directories, Bytes: root.Bytes,
	}
	if !snapshot.InOwnRepository(s) {
		d.Directory = s.Directory
	}

	data, _ := json.MarshalIndent(d, "", "  ") // It cannot fail.
	return append(data, '\n')
}

func decodeDescriptor(data []byte) (*proto.DatasetSnapshot, error) {
	return decodeWithDefaults(data, descriptor{})
}

// decodeWithDefaults takes the fields that data lacks from d.
func decodeWithDefaults(data []byte, d descriptor) (*proto.DatasetSnapshot, error) {
	if len(data) > maxDescriptorBytes || json.Unmarshal(data, &d) != nil || d.Format < descriptorFormat {
		return nil, fmt.Errorf("it is not a descriptor of format %d", descriptorFormat)
	}
	if d.Format > descriptorFormat {
		return nil, fmt.Errorf("it has format %d, so it needs a later release, or is damaged", d.Format)
	}

	digest, _ := ParseDigest(d.Digest) // ValidRef rejects a missing digest.
	root := &proto.ManifestRef{
		Digest: digest, Size: d.RootSize, Level: d.RootLevel,
		Files: d.Files, Directories: d.Directories, Bytes: d.Bytes,
	}
	if !manifest.ValidRef(root) || min(d.Files, d.Directories, d.Bytes) < 0 {
		return nil, errors.New("it names no valid manifest")
	}

	protection, known := proto.SnapshotProtection_value[protectionPrefix+strings.ToUpper(d.Protection)]
	created := d.Created.UnixNano()
	if !known || len(d.Directory) > dfs.MaxPathBytes || !time.Unix(0, created).Equal(d.Created) {
		return nil, errors.New("its protection, directory or time is invalid")
	}

	mode, err := strconv.ParseUint(d.Mode, 8, 32)
	if err != nil || mode&^0o444 != 0 || max(len(d.Owner), len(d.Group)) > dfs.MaxUserBytes {
		return nil, errors.New("its owner, group or mode is invalid")
	}

	return &proto.DatasetSnapshot{
		Directory: d.Directory, Created: created, Protection: proto.SnapshotProtection(protection),
		Owner: d.Owner, Group: d.Group, Mode: uint32(mode), Source: &proto.SnapshotSource{Id: d.ID, Root: root},
	}, nil
}

// ErrNameTaken returns the error for a new snapshot whose name the repository has.
func (r *Repository) ErrNameTaken(name string) error {
	return dfs.Errorf(dfs.AlreadyExists, "create dataset snapshot", r.path(descriptorPath(name)),
		"the repository has a snapshot with this name: choose another one, or remove that first")
}

// PutDescriptor stores the descriptor of s, which takes its name, and keeps its chunks and copies
// from being swept. It returns AlreadyExists if another snapshot has the name. The caller must hold
// a Lock.
func (r *Repository) PutDescriptor(ctx context.Context, s *proto.DatasetSnapshot) error {
	name := descriptorPath(s.Name)
	data := encodeDescriptor(s)
	if err := r.pace(ctx, int64(len(data)), 1); err != nil {
		return err
	}
	if err := r.write(ctx, name, data, ufs.Condition{Absent: true}); !dfs.IsKind(err, dfs.AlreadyExists) {
		return err
	}

	stored, err := r.Descriptor(ctx, s.Name)
	switch {
	case IsMissing(err):
		return dfs.Errorf(dfs.Unavailable, "write", r.path(name), "another program has just removed it: retry")
	case err != nil:
		return err
	case stored.Source.Id != s.Source.Id:
		return r.ErrNameTaken(s.Name)
	}

	_, err = r.ensure(ctx, name, data) // An earlier try of the same creation has written it.
	return err
}

// RemoveDescriptor removes the descriptor of s. It does nothing if there is none, or if another
// snapshot has the name.
func (r *Repository) RemoveDescriptor(ctx context.Context, s *proto.DatasetSnapshot) error {
	stored, err := r.objectOf(ctx, s)
	switch {
	case IsMissing(err):
		return nil
	case err != nil:
		return err
	}
	return r.removeKey(ctx, stored.key)
}

// RemoveName removes whatever descriptor has the name, even a damaged one.
func (r *Repository) RemoveName(ctx context.Context, name string) error {
	all, err := r.named(ctx, name)
	for _, one := range all {
		err = cmp.Or(err, r.removeKey(ctx, one.key))
	}
	return err
}

// Descriptor reads the descriptor with a name. It returns Corrupted if that is malformed, and
// Conflict if several of format 0 have the name. The result has no locations. Its Directory is
// empty if it is the one that has the repository, and otherwise a path in the creating cluster.
func (r *Repository) Descriptor(ctx context.Context, name string) (*proto.DatasetSnapshot, error) {
	all, err := r.named(ctx, name)
	switch {
	case err != nil:
		return nil, err
	case len(all) == 0:
		return nil, r.errNoDescriptor(name)
	case len(all) > 1:
		return nil, dfs.Errorf(dfs.Conflict, opReadDescriptor, r.path(descriptorPath(name)),
			"%d dataset snapshots of format 0 have this name: in the store, move each of these objects to a "+
				"directory with a name of its own", len(all))
	}
	return all[0].snapshot, all[0].damage
}

// CheckDescriptor returns NotFound if s has no descriptor, and Corrupted if that is malformed.
func (r *Repository) CheckDescriptor(ctx context.Context, s *proto.DatasetSnapshot) error {
	_, err := r.objectOf(ctx, s)
	return err
}

func (r *Repository) objectOf(ctx context.Context, s *proto.DatasetSnapshot) (*object, error) {
	all, err := r.named(ctx, s.Name)
	for _, one := range all {
		if one.damage == nil && snapshot.Same(one.snapshot, s) {
			return one, nil
		}
	}

	if len(all) == 1 {
		err = all[0].damage
	}
	return nil, cmp.Or(err, r.errNoDescriptor(s.Name))
}

func (r *Repository) errNoDescriptor(name string) error {
	return dfs.Errorf(dfs.NotFound, opReadDescriptor, r.path(descriptorPath(name)),
		"the repository has no dataset snapshot with this name: see 'forebay snapshot ls --stored'")
}

// Stored returns the descriptors with a name, and reports damage in the result. Only in format 0
// can there be several.
func (r *Repository) Stored(ctx context.Context, name string) (stored []*proto.StoredSnapshot, _ error) {
	all, err := r.named(ctx, name)
	for _, one := range all {
		stored = append(stored, one.stored())
	}
	return stored, err
}

// object is an object in descriptorsDir. Either snapshot or damage is set.
type object struct {
	key      string
	snapshot *proto.DatasetSnapshot
	damage   error
}

func (o *object) stored() *proto.StoredSnapshot {
	if o.damage != nil {
		name, _, _ := strings.Cut(o.key, "/")
		return &proto.StoredSnapshot{Snapshot: &proto.DatasetSnapshot{Name: name}, Damage: o.damage.Error()}
	}
	return &proto.StoredSnapshot{Snapshot: o.snapshot}
}

// named reads the objects that describe a snapshot with the name.
func (r *Repository) named(ctx context.Context, name string) ([]*object, error) {
	one, err := r.readObject(ctx, name)
	if dfs.IsKind(err, dfs.IsDirectory) {
		return r.namedInFormat0(ctx, name)
	}
	if one == nil {
		return nil, err
	}
	return []*object{one}, nil
}

// readObject returns nil if there is no such object.
func (r *Repository) readObject(ctx context.Context, key string) (*object, error) {
	if err := r.pace(ctx, 0, 1); err != nil {
		return nil, err
	}

	data, err := r.read(ctx, descriptorPath(key), maxDescriptorBytes)
	switch {
	case IsMissing(err):
		return nil, nil
	case IsDamage(err):
		return &object{key: key, damage: err}, nil
	case err != nil:
		return nil, err
	}

	var stored *proto.DatasetSnapshot
	if isFormat0Key(key) {
		stored, err = r.decodeFormat0(key, data)
	} else {
		stored, err = decodeDescriptor(data)
	}
	if err != nil {
		return &object{key: key, damage: dfs.Errorf(dfs.Corrupted, opReadDescriptor, r.path(descriptorPath(key)),
			"%v: restore it, or remove it with 'forebay snapshot prune DIR NAME'", err)}, nil
	}

	stored.Name, _, _ = strings.Cut(key, "/")
	return &object{key: key, snapshot: stored}, nil
}

var errStopped = errors.New("the caller has stopped the listing")

// Descriptors yields the snapshots whose Key follows after, in order. An error ends the sequence.
func (r *Repository) Descriptors(ctx context.Context, after string) iter.Seq2[*proto.StoredSnapshot, error] {
	return func(yield func(*proto.StoredSnapshot, error) bool) {
		var names []string
		flush := func() error {
			found := make([]*object, len(names))
			err := ForEach(ctx, r.Host, len(names), func(i int) (err error) {
				found[i], err = r.readObject(ctx, names[i])
				if dfs.IsKind(err, dfs.IsDirectory) {
					return nil
				}
				return err
			})
			names = nil

			for _, s := range found {
				if err == nil && s != nil && !yield(s.stored(), nil) {
					return errStopped
				}
			}
			return err
		}

		err := r.list(ctx, descriptorsDir, after, func(key string) error {
			if snapshot.ValidName(key) || isFormat0Key(key) { // Other objects are other programs'.
				names = append(names, key)
			}
			if len(names) < concurrency {
				return nil
			}
			return flush()
		})
		if err == nil {
			err = flush()
		}
		if err != nil && !errors.Is(err, errStopped) {
			yield(nil, err)
		}
	}
}
