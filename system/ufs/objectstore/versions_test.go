package objectstore

import (
	"context"
	"fmt"
	"iter"
	"testing"

	"github.com/forebay/forebay/system/ufs"
)

// versionList is a bucket that can only list versions, and counts its pages.
type versionList struct {
	Bucket
	VersionedBucket
	versions   []ListedVersion
	cannotSeek bool
	pages      int
}

func (b *versionList) ListVersions(_ context.Context, _, from string, size int) iter.Seq2[ListedVersion, error] {
	return func(yield func(ListedVersion, error) bool) {
		listed := 0
		for _, v := range b.versions {
			if v.Key < from && !b.cannotSeek {
				continue
			}
			if listed%size == 0 {
				b.pages++
			}

			listed++
			if !yield(v, nil) {
				return
			}
		}
	}
}

// TestFindVersionsRequests checks the cost of a search among 20,000 keys, of which the first has
// 5,000 versions.
func TestFindVersionsRequests(t *testing.T) {
	var all []ListedVersion
	for i := range 25_000 {
		key := fmt.Sprintf("d/%05d", max(i-4999, 0))
		all = append(all, ListedVersion{Object: Object{Key: key, Version: fmt.Sprint(i)}, ID: fmt.Sprint(i)})
	}

	for _, c := range []struct {
		name       string
		wanted     []ListedVersion
		cannotSeek bool
		pages      int
	}{
		{"adjacent", all[7321:8321], false, 1},
		{"gaps", []ListedVersion{all[24_000], all[6000], all[6500], all[15_000]}, false, 3},
		{"newest of many", []ListedVersion{all[0], all[5000]}, false, 2},
		{"oldest of many", []ListedVersion{all[4999], all[0]}, false, 5},
		{"no seeking", []ListedVersion{all[0], all[6000], all[15_000], all[24_000]}, true, 26},
	} {
		var objects []ufs.ObjectVersion
		for _, v := range c.wanted {
			objects = append(objects, ufs.ObjectVersion{Path: v.Key, Fingerprint: v.Version})
		}

		b := &versionList{versions: all, cannotSeek: c.cannotSeek}
		found, err := (&Store{opened: b}).FindVersions(t.Context(), objects)
		if err != nil || b.pages != c.pages {
			t.Fatalf("%s: %d pages, want %d: %v", c.name, b.pages, c.pages, err)
		}

		for i, v := range c.wanted {
			if found[i].ID != v.ID {
				t.Errorf("%s: version %q of %s, want %q", c.name, found[i].ID, v.Key, v.ID)
			}
		}
	}
}

// TestFindVersionsAfterDeleteMarkers checks a page that begins with its delete markers, as those of
// versitygw do.
func TestFindVersionsAfterDeleteMarkers(t *testing.T) {
	b := &versionList{versions: []ListedVersion{
		{Object: Object{Key: "b"}},
		{Object: Object{Key: "a", Version: "x"}, ID: "1"},
		{Object: Object{Key: "b", Version: "y"}, ID: "2"},
	}}

	objects := []ufs.ObjectVersion{{Path: "a", Fingerprint: "x"}, {Path: "b", Fingerprint: "y"}}
	found, err := (&Store{opened: b}).FindVersions(t.Context(), objects)
	if err != nil || found[0].ID != "1" || found[1].ID != "2" {
		t.Errorf("FindVersions = %+v, %v", found, err)
	}
}
