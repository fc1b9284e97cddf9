package flush

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/forebay/forebay/fuse/internal/staging"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/node/nodetest"
	"github.com/forebay/forebay/system/testenv"
)

// TestResendDuringUnmount checks that an unsent file keeps its destination for the next mount if
// the client is closed before the resender's context has ended.
func TestResendDuringUnmount(t *testing.T) { testenv.Virtual(t, testResendDuringUnmount) }

func testResendDuringUnmount(t *testing.T) {
	c, _ := nodetest.Embedded(t)
	h := host.NewReal()
	dir := staging.New(h, t.TempDir(), 1<<20, nil)
	defer dir.Close()

	file := filepath.Join(dir.Path, "unsent-1-f")
	if err := os.WriteFile(file, []byte("data"), 0o600); err != nil {
		t.Fatal(err)
	}

	r := Resender{Host: h, Client: c, Staging: dir, Log: slog.New(slog.NewTextHandler(t.Output(), nil))}
	if err := r.Reserve("/f").Fill(file, staging.Destination{Length: 4, Mode: 0o600}); err != nil {
		t.Fatal(err)
	}

	cluster := r.cluster()
	if err := c.Close(); err != nil {
		t.Fatal(err)
	}
	r.sendAll(t.Context())

	if unsent := dir.Unsent(cluster); len(unsent) != 1 {
		t.Errorf("the next mount would upload %v, want %s", unsent, file)
	}
}
