//go:build e2e

package node

import (
	"strings"
	"testing"

	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/worker/eviction"
)

// TestEvictionNames checks that the list of policies in package config, which cannot import package
// eviction, matches eviction.Names.
func TestEvictionNames(t *testing.T) {
	for _, name := range eviction.Names() {
		if _, err := config.Load(config.Sources{
			Flags: map[string]config.Flag{"worker.eviction": {Name: "--set", Value: name}},
		}); err != nil {
			t.Error(err)
		}
	}

	if got := config.Default().Worker.Eviction; got != eviction.Names()[0] {
		t.Errorf("the default is %q, want %q", got, eviction.Names()[0])
	}

	_, err := config.Load(config.Sources{
		Flags: map[string]config.Flag{"worker.eviction": {Name: "--set", Value: "none"}},
	})
	if want := strings.Join(eviction.Names(), ", "); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("%v; want all of %s", err, want)
	}
}
