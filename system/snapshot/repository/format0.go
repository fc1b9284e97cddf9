package repository

import (
	"context"
	"fmt"
	"path"
	"regexp"
	"strconv"
	"strings"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/snapshot"
	"github.com/forebay/forebay/system/ufs"
)

// Format 0 kept a descriptor at NAME/ID.json, without an ID or access, and let snapshots share a
// name. Such descriptors are read where they are, because their store may be shared or read-only.

var format0Key = regexp.MustCompile(`^([^/]+)/([0-9a-f]{16})\.json$`)

// maxNamesakes limits the descriptors with one name.
const maxNamesakes = 10_000

func isFormat0Key(key string) bool {
	match := format0Key.FindStringSubmatch(key)
	return match != nil && snapshot.ValidName(match[1])
}

// HasFormat0 reports whether a descriptor has format 0.
func HasFormat0(stored *proto.DatasetSnapshot) bool { return stored.Mode == 0 && stored.Owner == "" }

// Key returns the position of a descriptor in the order of Descriptors.
func Key(stored *proto.DatasetSnapshot) string {
	if stored.Source != nil && HasFormat0(stored) {
		return fmt.Sprintf("%s/%016x.json", stored.Name, stored.Source.Id)
	}
	return stored.Name
}

// decodeFormat0 returns a descriptor without an owner or a mode, which admits only the superuser.
func (r *Repository) decodeFormat0(key string, data []byte) (*proto.DatasetSnapshot, error) {
	id, _ := strconv.ParseUint(format0Key.FindStringSubmatch(key)[2], 16, 64) // The pattern has matched.
	stored, err := decodeWithDefaults(data, descriptor{ID: id, Mode: "0"})
	if err != nil {
		return nil, err
	}
	stored.Owner, stored.Mode, stored.Source.Id = "", 0, id

	// Only the directory's name says whether it is the one that has the repository, and the root of
	// a store has none. After a wrong guess, the files do not match their fingerprints.
	dir, _ := ufs.Split(r.Dir)
	if dir == "" || path.Base(dir) == path.Base(stored.Directory) {
		stored.Directory = ""
	}
	return stored, nil
}

func (r *Repository) namedInFormat0(ctx context.Context, name string) (all []*object, _ error) {
	err := r.list(ctx, descriptorPath(name), "", func(key string) error {
		key = name + "/" + key
		if !isFormat0Key(key) {
			return nil
		}
		if len(all) == maxNamesakes {
			return dfs.Errorf(dfs.Conflict, opReadDescriptor, r.path(descriptorPath(name)),
				"over %d descriptors have this name: remove some in the store", maxNamesakes)
		}

		one, err := r.readObject(ctx, key)
		if one != nil {
			all = append(all, one)
		}
		return err
	})
	return all, err
}

// removeKey removes a descriptor, and in format 0 also its directory once that is empty.
func (r *Repository) removeKey(ctx context.Context, key string) error {
	err := r.remove(ctx, descriptorPath(key))
	if name, _, isFormat0 := strings.Cut(key, "/"); isFormat0 && err == nil {
		r.removeIfEmpty(ctx, r.path(descriptorPath(name)))
	}
	return err
}
