//go:build integration

package s3_test

import (
	"bytes"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/drivers"
	"github.com/forebay/forebay/system/ufs/ufstest"
	"github.com/forebay/forebay/system/ufs/ufstest/s3server"
)

// openWithPolicy opens the prefix "team" of a new bucket, which has the object "team/old", with
// credentials that have only the named policy of the S3 guide. An empty name means all rights.
func openWithPolicy(t *testing.T, server *s3server.MinIO, name string) (s ufs.Store, bucket string) {
	t.Helper()
	bucket = server.Bucket(t)
	_, err := server.Client.PutObject(t.Context(), bucket, "team/old", strings.NewReader("old"), 3,
		minio.PutObjectOptions{})
	must(t, err)

	options := server.Options()
	options["part_size"] = fmt.Sprint(5 << 20)
	if name != "" {
		guide, err := os.ReadFile("../../../docs/guide/stores/s3.md")
		must(t, err)
		policy := regexp.MustCompile(`(?s)\*\*` + name + "\\.\\*\\*.*?```json(.*?)```").FindSubmatch(guide)
		if policy == nil {
			t.Fatalf("the guide has no policy %q", name)
		}

		role, err := credentials.NewSTSAssumeRole(options["endpoint"], credentials.STSAssumeRoleOptions{
			AccessKey: s3server.AccessKey, SecretKey: s3server.SecretKey,
			Policy: strings.ReplaceAll(string(policy[1]), ":::bucket", ":::"+bucket),
		})
		must(t, err)
		keys, err := role.GetWithContext(nil)
		must(t, err)
		options["access_key"] = keys.AccessKeyID
		options["secret_key"] = keys.SecretAccessKey
		options["session_token"] = keys.SessionToken
	}

	s, err = drivers.Open(t.Context(), host.NewReal(), "s3://"+bucket+"/team", options)
	must(t, err)
	return s, bucket
}

// writeAll creates and then overwrites a small and a large file, on conditions.
func writeAll(t *testing.T, s ufs.Store) {
	t.Helper()
	must(t, ufs.CheckWritable(t.Context(), s, "d"))
	for name, size := range map[string]int{"d/small": 10, "d/large": twoPartsBytes} {
		must(t, commit(t, s, name, strings.Repeat("a", size), absent))
		e, err := s.Stat(t.Context(), name)
		must(t, err)
		must(t, commit(t, s, name, strings.Repeat("b", size), ufs.Condition{Fingerprint: e.Fingerprint}))
	}
}

// keysOf returns the key of each object, or of each version, in a bucket.
func keysOf(t *testing.T, server *s3server.MinIO, bucket string, versions bool) (keys []string) {
	t.Helper()
	for o := range server.Client.ListObjectsIter(t.Context(), bucket,
		minio.ListObjectsOptions{Recursive: true, WithVersions: versions}) {
		must(t, o.Err)
		keys = append(keys, strings.TrimPrefix(o.Key, "team/"))
	}
	return keys
}

// TestMinIOPolicies checks that each policy in the guide allows what the guide says.
func TestMinIOPolicies(t *testing.T) {
	server := s3server.StartMinIO(t)
	wantDenied := func(t *testing.T, err error) {
		t.Helper()
		if !dfs.IsKind(err, dfs.PermissionDenied) {
			t.Errorf("got %v, want PermissionDenied", err)
		}
	}

	t.Run("ReadOnly", func(t *testing.T) {
		s, _ := openWithPolicy(t, server, "Read-only")
		if got := ufstest.Get(t.Context(), t, s, "old", 0, 10); !bytes.Equal(got, []byte("old")) {
			t.Errorf("read %q", got)
		}
		if _, err := s.Stat(t.Context(), "missing"); !dfs.IsKind(err, dfs.NotFound) {
			t.Errorf("a missing file: %v", err)
		}

		wantDenied(t, commit(t, s, "new", "x", absent))
		wantDenied(t, ufs.CheckWritable(t.Context(), s, ""))
	})

	t.Run("NoDeletes", func(t *testing.T) {
		s, bucket := openWithPolicy(t, server, "No deletes")
		if e, err := ufs.MeasureEnforcement(t.Context(), s); err != nil || !e.Absent || !e.Fingerprint {
			t.Errorf("measured %+v, %v", e, err)
		}

		writeAll(t, s)
		wantDenied(t, s.Remove(t.Context(), "old"))
		wantDenied(t, ufs.RemoveFiles(t.Context(), s, ufs.RemovalsOf("old", "d/small")))

		// One object remains of each kind: two tests and one upload's record.
		if keys := keysOf(t, server, bucket, false); len(keys) != 3+3 {
			t.Errorf("the bucket has %q", keys)
		}
	})

	t.Run("OnePrefix", func(t *testing.T) {
		s, bucket := openWithPolicy(t, server, "One prefix")
		_, err := ufs.MeasureEnforcement(t.Context(), s)
		must(t, err)

		writeAll(t, s)
		noReplace := ufs.RenameOptions{NoReplace: true}
		must(t, s.Rename(t.Context(), "d/small", "d/renamed", noReplace))
		must(t, s.Rename(t.Context(), "d", "e", noReplace))
		must(t, ufs.RemoveFiles(t.Context(), s, ufs.RemovalsOf("old", "e/large")))
		if keys := keysOf(t, server, bucket, false); !slices.Equal(keys, []string{"e/", "e/renamed"}) {
			t.Errorf("the bucket has %q", keys)
		}
	})

	t.Run("OneVersionPerWrite", func(t *testing.T) {
		s, bucket := openWithPolicy(t, server, "")
		e, err := ufs.MeasureEnforcement(t.Context(), s)
		if err != nil || !e.Absent || !e.Fingerprint || !e.Large {
			t.Errorf("measured %+v, %v", e, err)
		}
		t.Log(e)

		writeAll(t, s)
		want := []string{"d/large", "d/large", "d/small", "d/small", "old"}
		if keys := keysOf(t, server, bucket, true); !slices.Equal(keys, want) {
			t.Errorf("the versions are %q", keys)
		}
	})

	t.Run("DamagedUploads", func(t *testing.T) { testDamagedUploads(t, server.Bucket(t), server.Options()) })
}
