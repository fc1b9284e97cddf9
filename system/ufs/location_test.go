package ufs

import "testing"

// TestLocation checks that URIs have the same location exactly when they name the same store.
func TestLocation(t *testing.T) {
	seen := map[string]bool{}
	local := map[string]string{"endpoint": "http://LOCALHOST:9000/", "access_key": "a"}
	for _, same := range [][]string{
		{Location("/data/x", nil), Location("/data//x/", nil), Location("file:///data/x", nil),
			Location("FILE://localhost/data/./x", nil)},
		{Location("/a b", nil), Location("file:///a%20b", nil)},
		{Location("/a%20b", nil)},
		{Location("s3://bucket/x", nil), Location("s3a://bucket/x/", nil)},
		{Location("s3://bucket/x", local),
			Location("s3n://bucket/x", map[string]string{"endpoint": "localhost:9000", "insecure": "true"})},
		{Location("s3://bucket", nil), Location("s3://bucket/", nil)},
		{Location("mem://x", nil)},
		{Location("/", nil), Location("file:///", nil)},
	} {
		for _, l := range same[1:] {
			if l != same[0] {
				t.Errorf("%q and %q should be equal", l, same[0])
			}
		}
		if seen[same[0]] {
			t.Errorf("different stores share the location %q", same[0])
		}
		seen[same[0]] = true
	}
}
