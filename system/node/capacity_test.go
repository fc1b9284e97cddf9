//go:build e2e

package node

import (
	"os"
	"os/exec"
	"runtime/debug"
	"testing"

	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/host"
)

func TestOneLimitSizesTheProcess(t *testing.T) {
	if os.Getenv("FOREBAY_TEST_LIMITED") == "" { // The limits would apply to all other tests.
		const script = `ulimit -n 512 && exec "$0" -test.run "^$1$"`
		child := exec.CommandContext(t.Context(), "sh", "-c", script, os.Args[0], t.Name())
		child.Env = append(os.Environ(), "FOREBAY_TEST_LIMITED=1", "GOMEMLIMIT=")
		if out, err := child.CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		return
	}

	cfg := config.Default()
	cfg.Memory.Limit = 400 << 20
	cfg.Master.Metadata.Cache.Blocks = 300 << 20
	LimitProcess(cfg)

	for _, c := range []struct {
		name      string
		got, want int64
	}{
		{"memory", host.MemoryBytes(nil), 400 << 20},
		{"descriptors", host.Descriptors(nil), 512},
		{"the collector's limit", debug.SetMemoryLimit(-1), 280 << 20},
		{"a cache with its default size", int64(cfg.Master.Metadata.Cache.Size), 50 << 20},
		{"a cache whose size is set", int64(cfg.Master.Metadata.Cache.Blocks), 300 << 20},
		{"read buffers", int64(cfg.Client.ReadBuffers), 50 << 20},
	} {
		if c.got != c.want {
			t.Errorf("%s: got %d, want %d", c.name, c.got, c.want)
		}
	}
}
