package synthetic

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/ufstest"
)

// TestViewsAgree checks that File, Stat, List and ListKeys describe the same tree.
func TestViewsAgree(t *testing.T) { testenv.Virtual(t, testViewsAgree) }

func testViewsAgree(t *testing.T) {
	for _, spec := range []string{"1", "7", "60000", "2500/flat"} {
		s, err := Open(spec)
		if err != nil {
			t.Fatal(err)
		}

		keys := ufstest.ListTree(t, s, "", "")
		// The wrapper hides ListKeys.
		if byDirectory := ufstest.ListTree(t, struct{ ufs.Store }{s}, "", ""); !slices.Equal(keys, byDirectory) {
			t.Fatalf("%s: %d keys from flat listings, but %d from List", spec, len(keys), len(byDirectory))
		}

		middle := len(keys) / 2
		if rest := ufstest.ListTree(t, s, "", keys[middle]); !slices.Equal(rest, keys[middle+1:]) {
			t.Fatalf("%s: %d keys after key %d of %d", spec, len(rest), middle, len(keys))
		}

		files := slices.DeleteFunc(keys, func(key string) bool { return strings.HasSuffix(key, "/") })
		if int64(len(files)) != s.Files() {
			t.Fatalf("%s: %d files were listed", spec, len(files))
		}

		for i, key := range files {
			want := s.File(int64(i))
			got, err := s.Stat(t.Context(), key)
			got.Name = key
			if err != nil || got != want {
				t.Fatalf("%s: file %d is %+v, but Stat returns %+v, %v", spec, i, want, got, err)
			}
		}

		if _, err := s.Stat(t.Context(), files[0]+"x"); !dfs.IsKind(err, dfs.NotFound) {
			t.Errorf("%s: a missing file: %v", spec, err)
		}
	}
}

// TestETags checks that the fingerprints have the form and the randomness of those of a bucket.
func TestETags(t *testing.T) {
	s, _ := Open("1000000")
	form := regexp.MustCompile(`^([0-9a-f]{16})([0-9a-f]{16})(-[1-9][0-9]*)?$`)
	seen := map[string]bool{}
	for i := int64(0); i < s.Files(); i += 499 {
		e := s.File(i)
		parts := form.FindStringSubmatch(e.Fingerprint)
		if parts == nil || (parts[3] != "") != (e.Size >= partBytes) {
			t.Fatalf("a file of %d bytes has the ETag %q", e.Size, e.Fingerprint)
		}

		for _, half := range parts[1:3] {
			if seen[half] {
				t.Fatalf("the ETag %q repeats 64 bits of an earlier one", e.Fingerprint)
			}
			seen[half] = true
		}
	}
}

// TestLargestTree checks that the arithmetic does not overflow.
func TestLargestTree(t *testing.T) {
	s, _ := Open("10000000000")
	last := ""
	for i := int64(0); i < MaxFiles; i += MaxFiles/500 - 1 {
		e := s.File(i)
		if got, err := s.Stat(t.Context(), e.Name); err != nil || got.Size != e.Size || e.Name <= last {
			t.Fatalf("file %d is %+v after %q: %v", i, e, last, err)
		}
		last = e.Name
	}
}

func TestOpenRefuses(t *testing.T) {
	for _, spec := range []string{"", "0", "-1", "1e6", "10000000001", "5/deep"} {
		if _, err := Open(spec); !dfs.IsKind(err, dfs.InvalidArgument) {
			t.Errorf("%q: %v", spec, err)
		}
	}
}
