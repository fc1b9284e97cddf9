package node

import (
	"testing"

	"github.com/forebay/forebay/system/config"
)

func TestPackagedStoreIsExportedBesidesTheList(t *testing.T) {
	c := &config.Security{Exported: []string{"/home/ana/data"}}
	for uri, want := range map[string]bool{
		"/var/lib/forebay/under": false, "/home/ana/data/a": false,
		"/var/lib/forebay/under2": true, "/var/lib/forebay": true, "/home/ana": true,
	} {
		if got := obeysAncestors(c, uri); got != want {
			t.Errorf("obeysAncestors(%s) = %v", uri, got)
		}
	}
}
