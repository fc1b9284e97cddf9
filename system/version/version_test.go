package version

import (
	"runtime/debug"
	"testing"
)

// TestModuleVersion checks that a build reports Forebay's version, and never another module's.
func TestModuleVersion(t *testing.T) {
	const forebay = "github.com/forebay/forebay"
	other := debug.Module{Path: "example.com/policy", Version: "v7.0.0"}
	for _, tt := range []struct {
		info debug.BuildInfo
		want string
	}{
		{debug.BuildInfo{Main: debug.Module{Path: forebay, Version: "v0.1.0"}}, "v0.1.0"},
		{debug.BuildInfo{Main: debug.Module{Path: forebay, Version: "(devel)"}}, "dev"},
		{debug.BuildInfo{Main: other, Deps: []*debug.Module{{Path: forebay, Version: "v0.1.1"}}}, "v0.1.1"},
		{debug.BuildInfo{Main: other, Deps: []*debug.Module{{Path: forebay, Version: "v0", Replace: &other}}}, "dev"},
	} {
		if got := moduleVersion(&tt.info); got != tt.want {
			t.Errorf("moduleVersion(%v) = %q, want %q", &tt.info, got, tt.want)
		}
	}
}
