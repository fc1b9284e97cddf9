//go:build e2e

package node

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
)

// TestPlantedLinks checks that a cluster does not follow another user's link, at any place where it
// keeps state.
func TestPlantedLinks(t *testing.T) { testenv.Virtual(t, testPlantedLinks) }

func testPlantedLinks(t *testing.T) {
	testenv.NeedRoot(t)
	for _, name := range []string{
		".", "cluster.json.new", "secrets.key", "under", "audit", "m1/journal", "m1/metadata", "w1/ssd",
	} {
		dir := filepath.Join(t.TempDir(), "state")
		link := filepath.Join(dir, name)
		victim := t.TempDir()
		err := errors.Join(os.MkdirAll(filepath.Dir(link), 0o755), os.Symlink(victim, link), os.Lchown(link, 4000, 0))
		if err != nil {
			t.Fatal(err)
		}

		c, err := StartCluster(host.NewReal(), UpConfig{Dir: dir, Port: basePort(t)})
		if err == nil {
			_ = c.Stop(t.Context())
		}
		written, _ := os.ReadDir(victim)
		if err == nil || !strings.Contains(err.Error(), "belongs to another user") || len(written) > 0 {
			t.Errorf("%s: error %v, and %v written through the link", name, err, written)
		}
	}
}
