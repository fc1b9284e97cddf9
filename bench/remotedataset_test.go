//go:build e2e

package bench

import (
	"bytes"
	"io"
	"math"
	"slices"
	"testing"

	"github.com/minio/minio-go/v7"

	"github.com/forebay/forebay/bench/remotestore"
	"github.com/forebay/forebay/workloads/content"
)

// TestComputedListings checks listings of several pages, in a bucket as large as ImageNet.
func TestComputedListings(t *testing.T) {
	s, c := startStore(t)
	set := remotestore.DataSet{Files: 1_281_167, Directories: 1001, FileBytes: 1}
	if err := s.Compute(set); err != nil {
		t.Fatal(err)
	}

	names := func(first, end int) (all []string) {
		for i := first; i < end; i++ {
			all = append(all, set.Name(i))
		}
		return all
	}

	var directories []string
	for n := range set.Directories {
		name, _, _ := set.Directory(n)
		directories = append(directories, name+"/")
	}

	dir, first, end := set.Directory(500)
	for _, tt := range []struct {
		query minio.ListObjectsOptions
		want  []string
	}{
		{minio.ListObjectsOptions{}, []string{"train/"}},
		{minio.ListObjectsOptions{Prefix: "train/"}, directories},
		{minio.ListObjectsOptions{Prefix: dir + "/"}, names(first, end)},
		{minio.ListObjectsOptions{Prefix: "test/"}, nil},
		{minio.ListObjectsOptions{Recursive: true, StartAfter: set.Name(1_278_000)}, names(1_278_001, set.Files)},
	} {
		var got []string
		for o := range c.ListObjectsIter(t.Context(), "bucket", tt.query) {
			if o.Err != nil {
				t.Fatal(o.Err)
			}
			got = append(got, o.Key)
		}

		if !slices.Equal(got, tt.want) {
			t.Errorf("%+v: got %d keys, which differ from the %d expected", tt.query, len(got), len(tt.want))
		}
	}
}

// TestComputedObjects checks a ranged read and a missing key, and how requests are counted.
func TestComputedObjects(t *testing.T) {
	const size = 3 * 256 << 10 // three of the proxy's chunks
	s, c := startStore(t)
	set := remotestore.DataSet{Files: 10, Directories: 1, FileBytes: size}
	if err := s.Compute(set); err != nil {
		t.Fatal(err)
	}
	before, _ := s.Counts()

	var tail minio.GetObjectOptions
	tail.SetRange(3, 0)
	body, info, _, err := c.GetObject(t.Context(), "bucket", set.Name(0), tail)
	if err != nil {
		t.Fatal(err)
	}
	defer body.Close()

	got, err := io.ReadAll(body)
	if err != nil || !bytes.Equal(got, content.Of(set.Name(0), 0).Bytes(size)[3:]) {
		t.Errorf("read %d wrong bytes: %v", len(got), err)
	}

	page, err := c.ListObjectsV2("bucket", "", "", "", "", 1)
	if err != nil || len(page.Contents) != 1 || page.Contents[0].ETag != `"`+info.ETag+`"` {
		t.Errorf("listed %+v, want the ETag %s: %v", page.Contents, info.ETag, err)
	}

	_, err = c.StatObject(t.Context(), "bucket", set.Name(set.Files), minio.StatObjectOptions{})
	if minio.ToErrorResponse(err).Code != "NoSuchKey" {
		t.Errorf("the key after the last: %v, want NoSuchKey", err)
	}

	after, _ := s.Counts()
	n := after.Since(before)
	if n.Gets != 1 || n.Heads != 1 || n.Lists != 1 || math.Abs(n.PriceUSD()-5.8e-6) > 1e-12 {
		t.Errorf("counted %+v for $%v, want one request of each kind", n, n.PriceUSD())
	}
}
