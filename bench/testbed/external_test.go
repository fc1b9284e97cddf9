//go:build e2e

package testbed

import (
	"testing"
)

// FuzzParse checks that no target makes Parse panic, and that every accepted target has a name.
func FuzzParse(f *testing.F) {
	for _, spec := range []string{"a=direct", "/a=b", "forebay://a:1,b:2/c", "x=s3://b/p?endpoint=http://h:1"} {
		f.Add(spec)
	}
	f.Fuzz(func(t *testing.T, spec string) {
		if s, err := Parse(spec); err == nil && s.Name == "" {
			t.Errorf("%q has no name", spec)
		}
	})
}
