//go:build e2e

package cli

import (
	"math"
	"testing"
	"time"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/connection"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/console"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/fscmd"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/settings"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/security/transport"
)

// TestModeText checks ls-style permission strings, including setuid, setgid and sticky bits.
func TestModeText(t *testing.T) {
	for mode, want := range map[uint32]string{
		0: "----------", 0o777: "-rwxrwxrwx", 0o4755: "-rwsr-xr-x", 0o4644: "-rwSr--r--", 0o2755: "-rwxr-sr-x",
		0o2745: "-rwxr-Sr-x",
		0o1777: "-rwxrwxrwt", 0o1666: "-rw-rw-rwT", 0o7000: "---S--S--T",
	} {
		if got := console.ModeText(&dfs.FileStatus{Mode: mode}); got != want {
			t.Errorf("%04o: got %s, want %s", mode, got, want)
		}
	}
}

// TestParseMode checks that only octal modes are accepted.
func TestParseMode(t *testing.T) {
	for text, want := range map[string]uint32{"0": 0, "644": 0o644, "0755": 0o755, "7777": 0o7777} {
		if got, err := fscmd.ParseMode(text); err != nil || got != want {
			t.Errorf("%q: %o, %v", text, got, err)
		}
	}
	for _, text := range []string{"", "8", "10000", "-1", "u+x", "0o644", "6 4", "777777777777777777777"} {
		if _, err := fscmd.ParseMode(text); !dfs.IsKind(err, dfs.InvalidArgument) {
			t.Errorf("%q: %v", text, err)
		}
	}
}

// TestForms checks the formatting of sizes, intervals, worker states and cached percentages.
func TestForms(t *testing.T) {
	if got := console.BytesText(math.MaxInt64, true); got != "8.0EiB" {
		t.Errorf("the largest size: %s", got)
	}
	if got := console.BytesText(1536, false); got != "1536" {
		t.Errorf("an exact size: %s", got)
	}

	for d, want := range map[time.Duration]string{-1: "never", -time.Hour: "never", 0: "0s", time.Minute: "1m0s"} {
		if got := admin.SyncText(d); got != want {
			t.Errorf("%v: %s", d, got)
		}
	}

	for want, w := range map[string]*pb.WorkerInfo{
		"lost": {Registered: true}, "registering": {Live: true}, "live": {Live: true, Registered: true},
	} {
		if got := string(admin.StateOf(w.Live, w.Registered, w.Decommissioning)); got != want {
			t.Errorf("%v: %s", w, got)
		}
	}

	if s := (&dfs.FileStatus{}); fscmd.CachedPercent(s) != 100 {
		t.Error("an empty file is not all cached")
	}
	if s := (&dfs.FileStatus{Length: 3, CachedBytes: 1}); fscmd.CachedPercent(s) != 33 {
		t.Error("a third is not 33%")
	}
}

// TestSettings checks that the last --set for a key wins and that values may contain "=".
func TestSettings(t *testing.T) {
	got, err := settings.ParseOverrides([]string{"a=1", "b=x=y", "a=2", "c="})
	if err != nil || len(got) != 3 || got["a"].Value != "2" || got["b"].Value != "x=y" || got["c"].Value != "" {
		t.Errorf("%v, %v", got, err)
	}
	for _, bad := range []string{"", "a", "=x"} {
		if _, err := settings.ParseOverrides([]string{bad}); !dfs.IsKind(err, dfs.InvalidArgument) {
			t.Errorf("%q: %v", bad, err)
		}
	}
}

// TestIdentity checks that the configured user and groups override those of the process.
func TestIdentity(t *testing.T) {
	identity := func(c config.Client) dfs.Identity {
		d := &connection.Dialer{}
		d.Transport, _ = transport.Open(transport.Config{})
		id, err := d.Identity(nil, c)
		if err != nil {
			t.Fatal(err)
		}
		return id
	}

	if id := identity(config.Client{User: "ann", Groups: []string{"x"}}); id.User != "ann" || len(id.Groups) != 1 {
		t.Errorf("%+v", id)
	}
	if id := identity(config.Client{}); id.User == "" {
		t.Errorf("%+v", id)
	}
	if id := identity(config.Client{Groups: []string{"only"}}); len(id.Groups) != 1 || id.Groups[0] != "only" {
		t.Errorf("%+v", id)
	}
}
