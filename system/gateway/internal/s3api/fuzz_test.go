package s3api

import (
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/forebay/forebay/system/dfs"
)

// FuzzPathOf checks that an accepted key names a path below its bucket, and that no other key names
// the same one.
func FuzzPathOf(f *testing.F) {
	for _, key := range []string{"a", "a/b/", "", "/", "/a", "a//b", "../x", "a/./b", "\x00", uploadPrefix + "x/1"} {
		f.Add(key)
	}

	f.Fuzz(func(t *testing.T, key string) {
		p, isDir, err := pathOf("/bucket", key)
		if err != nil {
			return
		}

		back, below := strings.CutPrefix(string(p), "/bucket/")
		if isDir {
			back += "/"
		}
		if clean, err := dfs.ParsePath(string(p)); err != nil || clean != p || !below || back != key {
			t.Errorf("the key %q has the path %q: %v", key, p, err)
		}
	})
}

// FuzzMetadata checks that a read selects bytes within the file, whatever its owner has stored in
// the attribute that holds the object's metadata.
func FuzzMetadata(f *testing.F) {
	f.Add(encode(metadata{Upload: "u", Parts: []partRun{{2, 40}, {1, 20}}}), int32(3))
	f.Add([]byte(`{"parts":[{"count":-1,"size":9223372036854775807},{"count":5,"size":-3}]}`), int32(2))
	f.Add([]byte(`{"upload":"u","parts":[{"count":2147483647}],"partChecksums":["x"]}`), int32(2))
	f.Add([]byte(`{"checksum":{"algorithm":"Type","value":"x"}}`), int32(1))

	f.Fuzz(func(t *testing.T, value []byte, part int32) {
		s := &dfs.FileStatus{Length: 100, Xattr: map[string][]byte{metadataXattr: value, dfs.PropertiesXattr: value}}
		sel := selection{FileStatus: s, metadata: metadataOf(s)}
		if page := sel.listParts(part, 2); page != nil && (len(page.Parts) > 2 || page.PartsCount > maxParts) {
			t.Errorf("a page has %d of %d parts", len(page.Parts), page.PartsCount)
		}

		if sel.selectPart(part) != nil {
			return
		} else if sel.offset < 0 || sel.length < 0 || sel.length > s.Length-sel.offset {
			t.Errorf("part %d has %d bytes at %d", part, sel.length, sel.offset)
		}
		sel.describe(&s3.GetObjectOutput{TagCount: sel.tagCount()}, "ENABLED")
	})
}
