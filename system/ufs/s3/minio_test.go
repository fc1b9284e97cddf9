//go:build integration

package s3_test

import (
	"bytes"
	"fmt"
	"maps"
	"testing"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/encrypt"
	"github.com/minio/minio-go/v7/pkg/tags"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/drivers"
	"github.com/forebay/forebay/system/ufs/s3"
	"github.com/forebay/forebay/system/ufs/ufstest"
	"github.com/forebay/forebay/system/ufs/ufstest/s3server"
)

// TestMinIO runs the driver against versioned buckets of a MinIO server.
func TestMinIO(t *testing.T) {
	server := s3server.StartMinIO(t)
	open := func(t *testing.T) (ufs.Store, string) {
		bucket := server.Bucket(t)
		options := server.Options()
		options["part_size"] = fmt.Sprint(5 << 20)
		s, err := drivers.Open(t.Context(), host.NewReal(), "s3://"+bucket, options)
		if err != nil {
			t.Fatal(err)
		}
		return s, bucket
	}

	t.Run("Conformance", func(t *testing.T) {
		ufstest.Run(t, func(t *testing.T) ufs.Store { s, _ := open(t); return s },
			ufstest.Options{BigObjectBytes: 11 << 20, NoAttributes: true, NoFileAsDirectory: true})
	})

	t.Run("RenameKeepsProperties", func(t *testing.T) {
		s, bucket := open(t)
		s3.SetCopyLimit(s, 5<<20)
		kms, err := encrypt.NewSSEKMS("test-key", nil)
		if err != nil {
			t.Fatal(err)
		}

		sizes := map[string]int{"small": 10, "multipart": 6 << 20}
		for name, size := range sizes {
			_, err := server.Client.PutObject(t.Context(), bucket, "from/"+name,
				bytes.NewReader(make([]byte, size)), int64(size),
				minio.PutObjectOptions{
					ContentType: "text/csv", CacheControl: "no-store", StorageClass: "REDUCED_REDUNDANCY",
					ServerSideEncryption: kms,
					UserMetadata:         map[string]string{"Origin": "camera"},
					UserTags:             map[string]string{"team": "vision"},
				})
			if err != nil {
				t.Fatal(err)
			}
		}

		describe := func(key string) string {
			info, err := server.Client.StatObject(t.Context(), bucket, key, minio.StatObjectOptions{})
			var set *tags.Tags
			if err == nil {
				set, err = server.Client.GetObjectTagging(t.Context(), bucket, key, minio.GetObjectTaggingOptions{})
			}
			if err != nil {
				t.Fatal(err)
			}
			return fmt.Sprint(info.Size, info.Metadata, set)
		}

		before := map[string]string{}
		for name := range maps.Keys(sizes) {
			before[name] = describe("from/" + name)
		}

		if err := s.Rename(t.Context(), "from", "to", ufs.RenameOptions{}); err != nil {
			t.Fatal(err)
		}

		for name, want := range before {
			if got := describe("to/" + name); got != want {
				t.Errorf("%s after the rename:\n got %s\nwant %s", name, got, want)
			}
		}
	})

	t.Run("DeleteMarkers", func(t *testing.T) {
		s, _ := open(t)
		ufstest.Put(t.Context(), t, s, "gone/deep/x", []byte("x"))
		if err := s.Remove(t.Context(), "gone/deep/x"); err != nil {
			t.Fatal(err)
		}
		if _, err := s.Stat(t.Context(), "gone"); !dfs.IsKind(err, dfs.NotFound) {
			t.Errorf("a prefix of delete markers: %v", err)
		}

		for e, err := range s.List(t.Context(), "", "") {
			t.Errorf("the empty bucket lists %+v, %v", e, err)
		}

		w, err := s.Create(t.Context(), "gone/deep/x", ufs.CreateOptions{})
		if err == nil {
			_, err = w.Commit(t.Context(), ufs.CommitOptions{If: ufs.Condition{Absent: true}})
		}
		if err != nil {
			t.Errorf("exclusive write over a delete marker: %v", err)
		}
	})
}
