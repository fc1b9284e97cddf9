package repository

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"path"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/snapshot/manifest"
	"github.com/forebay/forebay/system/ufs"
)

const (
	descriptorsDir     = "snapshots"
	descriptorFormat   = 1
	maxDescriptorBytes = 64 << 10
	digestPrefix       = "sha256:"
)

// descriptor is the stored form of a snapshot. Its path has the snapshot's name and ID.
type descriptor struct {
	Format      int       `json:"format"`
	Directory   string    `json:"directory"`
	Created     time.Time `json:"created"`
	Protection  string    `json:"protection"`
	Digest      string    `json:"digest"`
	RootSize    int64     `json:"rootSize"`
	RootLevel   uint32    `json:"rootLevel"`
	Files       int64     `json:"files"`
	Directories int64     `json:"directories"`
	Bytes       int64     `json:"bytes"`
}

var descriptorKey = regexp.MustCompile(`^([^/]+)/([0-9a-f]{16})\.json$`)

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

// Key returns the position of a snapshot in the order of Descriptors.
func Key(s *proto.DatasetSnapshot) string { return fmt.Sprintf("%s/%016x.json", s.Name, s.Source.Id) }

func descriptorPath(s *proto.DatasetSnapshot) string { return descriptorsDir + "/" + Key(s) }

func encodeDescriptor(s *proto.DatasetSnapshot) []byte {
	root := s.Source.Root
	data, _ := json.MarshalIndent(descriptor{ // It cannot fail.
		Format: descriptorFormat, Directory: s.Directory, Created: time.Unix(0, s.Created).UTC(),
		Protection: ProtectionText(s.Protection), Digest: DigestText(root.Digest), RootSize: root.Size,
		RootLevel: root.Level, Files: root.Files, Directories: root.Directories, Bytes: root.Bytes,
	}, "", "  ")
	return append(data, '\n')
}

func decodeDescriptor(data []byte) (*proto.DatasetSnapshot, error) {
	var d descriptor
	if len(data) > maxDescriptorBytes || json.Unmarshal(data, &d) != nil || d.Format != descriptorFormat {
		return nil, fmt.Errorf("it is not a descriptor of format %d", descriptorFormat)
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

	return &proto.DatasetSnapshot{
		Directory: d.Directory, Created: created, Protection: proto.SnapshotProtection(protection),
		Source: &proto.SnapshotSource{Root: root},
	}, nil
}

// PutDescriptor stores the descriptor of s, which keeps its chunks and copies from being swept. The
// caller must hold a Lock.
func (r *Repository) PutDescriptor(ctx context.Context, s *proto.DatasetSnapshot) error {
	_, err := r.ensure(ctx, descriptorPath(s), encodeDescriptor(s))
	return err
}

// RemoveDescriptor removes the descriptor of s, if there is one.
func (r *Repository) RemoveDescriptor(ctx context.Context, s *proto.DatasetSnapshot) error {
	return r.remove(ctx, descriptorPath(s))
}

// Descriptor reads the descriptor with the name and the ID of s. It returns Corrupted if that is
// malformed.
func (r *Repository) Descriptor(ctx context.Context, s *proto.DatasetSnapshot) (*proto.DatasetSnapshot, error) {
	if err := r.pace(ctx, 0, 1); err != nil {
		return nil, err
	}

	data, err := r.read(ctx, descriptorPath(s), maxDescriptorBytes)
	if err != nil {
		return nil, err
	}

	stored, err := decodeDescriptor(data)
	if err != nil {
		return nil, dfs.Errorf(dfs.Corrupted, "read descriptor", r.path(descriptorPath(s)),
			"%v: restore it, or remove it with 'forebay snapshot prune DIR NAME'", err)
	}

	stored.Name = s.Name
	stored.Source.Id = s.Source.Id
	return stored, nil
}

var errStopped = errors.New("the caller has stopped the listing")

// Descriptors yields the snapshots whose Key follows after. An error ends the sequence.
func (r *Repository) Descriptors(ctx context.Context, after string) iter.Seq2[*proto.StoredSnapshot, error] {
	return r.descriptors(ctx, "", after)
}

// descriptors is Descriptors for the snapshots with one name, or for all if that is empty.
func (r *Repository) descriptors(ctx context.Context, name, after string) iter.Seq2[*proto.StoredSnapshot, error] {
	return func(yield func(*proto.StoredSnapshot, error) bool) {
		err := r.list(ctx, path.Join(descriptorsDir, name), after, func(key string) error {
			s, err := r.storedAt(ctx, ufs.Join(name, key))
			if s != nil && !yield(s, nil) {
				return errStopped
			}
			return err
		})
		if err != nil && !errors.Is(err, errStopped) {
			yield(nil, err)
		}
	}
}

// storedAt returns nil for a foreign object, and for a descriptor that has just been removed.
func (r *Repository) storedAt(ctx context.Context, key string) (*proto.StoredSnapshot, error) {
	match := descriptorKey.FindStringSubmatch(key)
	if match == nil || ufs.WhyUnmappable(match[1]) != "" {
		return nil, nil
	}

	id, _ := strconv.ParseUint(match[2], 16, 64) // The pattern has matched.
	named := &proto.DatasetSnapshot{Name: match[1], Source: &proto.SnapshotSource{Id: id}}
	s, err := r.Descriptor(ctx, named)
	switch {
	case IsMissing(err):
		return nil, nil
	case IsDamage(err):
		return &proto.StoredSnapshot{Snapshot: named, Damage: err.Error()}, nil
	case err != nil:
		return nil, err
	}
	return &proto.StoredSnapshot{Snapshot: s}, nil
}

// maxNamesakes limits the descriptors that Named reads.
const maxNamesakes = 10_000

// Named returns the snapshots with a name and, unless that is empty, a digest. It returns NotFound
// if there are none.
func (r *Repository) Named(ctx context.Context, name string, digest []byte) (found []*proto.StoredSnapshot, _ error) {
	const op = "find stored dataset snapshot"
	seen := 0
	for s, err := range r.descriptors(ctx, name, "") {
		if err != nil {
			return nil, err
		}

		seen++
		if seen > maxNamesakes {
			return nil, dfs.Errorf(dfs.Conflict, op, name,
				"over %d descriptors have this name: remove some", maxNamesakes)
		}
		if len(digest) == 0 || bytes.Equal(digest, s.Snapshot.Source.Root.GetDigest()) {
			found = append(found, s)
		}
	}

	if len(found) == 0 {
		return nil, dfs.Errorf(dfs.NotFound, op, name,
			"the repository has none with this name and digest: see 'forebay snapshot ls --stored'")
	}
	return found, nil
}
