package s3

import (
	"context"
	"strings"

	"github.com/minio/minio-go/v7"

	"github.com/forebay/forebay/system/ufs"
)

func (b *bucket) Delete(ctx context.Context, key, version string) error {
	_, err := b.conditionally(ctx, key, ufs.Condition{Fingerprint: version}, func(ctx context.Context) (string, error) {
		return "", b.once.RemoveObject(ctx, b.name, key, minio.RemoveObjectOptions{})
	})
	return err
}

// DeleteBatch implements objectstore.BatchDeleter.
func (b *bucket) DeleteBatch(ctx context.Context, keys []string) (failures map[string]error, supported bool) {
	if b.provider.noBatchDeletes {
		return nil, false
	}

	objects := func(yield func(minio.ObjectInfo) bool) {
		for _, key := range keys {
			if !yield(minio.ObjectInfo{Key: key}) {
				return
			}
		}
	}

	results, err := b.once.RemoveObjectsWithIter(ctx, b.name, objects, minio.RemoveObjectsOptions{})
	if err != nil {
		return nil, false
	}

	failures = map[string]error{}
	for result := range results {
		failures[result.ObjectName] = markNotApplied(result.Err)
		if r := minio.ToErrorResponse(result.Err); r.Code == "NotImplemented" || r.Code == "MethodNotAllowed" {
			return nil, false
		}
	}

	// The library omits some failures, and XML can change a key. Send those keys again singly.
	for _, key := range keys {
		switch _, reported := failures[key]; {
		case reported:
		case failures[""] != nil: // The reply has broken off.
			failures[key] = failures[""]
		default:
			failures[key] = b.Delete(ctx, key, "")
		}
	}
	return failures, true
}

// PurgeVersions implements objectstore.VersionPurger.
func (b *bucket) PurgeVersions(ctx context.Context, key string) bool {
	if !b.sawVersionID.Load() {
		return false
	}

	tree := strings.HasSuffix(key, "/")
	versions := minio.ListObjectsOptions{Prefix: key, WithVersions: true, Recursive: tree}
	for o := range b.core.ListObjectsIter(ctx, b.name, versions) {
		if o.Err != nil {
			return false
		}
		version := minio.RemoveObjectOptions{VersionID: o.VersionID}
		if (tree || o.Key == key) && b.core.RemoveObject(ctx, b.name, o.Key, version) != nil {
			return false
		}
	}
	return ctx.Err() == nil
}
