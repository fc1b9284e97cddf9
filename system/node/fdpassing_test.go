//go:build e2e

package node

import (
	"bytes"
	"io/fs"
	"testing"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// sandboxedHost is a host that cannot open the workers' files, like a process in a container.
type sandboxedHost struct{ *host.Real }

func (sandboxedHost) OpenFile(string) (host.ReadOnlyFile, error) { return nil, fs.ErrPermission }

func (sandboxedHost) ReadFileAt(string, []byte, int64) (int, error) {
	return 0, fs.ErrPermission
}

// TestPassedDescriptors checks that a client that cannot open the worker's cache files still does
// short-circuit reads, using descriptors that the worker passes to it. It covers large files and
// small ones that are not packed, and checks that corruption is detected.
func TestPassedDescriptors(t *testing.T) {
	ctx := t.Context()
	dir := t.TempDir()
	c, owner := up(t, UpConfig{Dir: dir, Masters: 1, Workers: 1, Port: basePort(t), Capacity: "64MiB", NoPacking: true})
	t.Cleanup(func() { down(t, c, owner) })

	cl, err := hostclient.On(sandboxedHost{host.NewReal()}, client.Config{
		Masters: c.Masters(), Identity: dfs.Identity{User: "ann"},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()

	large := bytes.Repeat([]byte("0123456789abcdef-"), 300_000)
	small := large[:100_000]
	for path, content := range map[dfs.Path][]byte{"/large": large, "/small": small} {
		if err := owner.WriteFile(ctx, string(path), content, client.WithWriteType(dfs.WriteCacheThrough)); err != nil {
			t.Fatal(err)
		}
	}

	if got, err := cl.ReadFile(ctx, "/large"); err != nil || !bytes.Equal(got, large) ||
		cl.Stats().BytesLocal != int64(len(large)) {
		t.Errorf("%d bytes, %d of them by short-circuit read: %v", len(got), cl.Stats().BytesLocal, err)
	}

	readSmall := func() (local bool) {
		before := cl.Stats().BytesLocal
		if got, err := cl.ReadFile(ctx, "/small"); err != nil || !bytes.Equal(got, small) {
			t.Errorf("the small file has %d bytes, or wrong ones: %v", len(got), err)
		}
		return cl.Stats().BytesLocal > before
	}
	if !readSmall() {
		t.Error("the small file was not read by a short-circuit read")
	}

	for _, path := range dataFiles(t, dir) {
		if err := overwrite(path, 5); err != nil {
			t.Fatal(err)
		}
	}

	if readSmall() {
		t.Error("corruption of the small file was not detected")
	}
	if got, err := cl.ReadFile(ctx, "/large"); err != nil || !bytes.Equal(got, large) {
		t.Errorf("after damage: %d bytes, %v", len(got), err)
	}
}
