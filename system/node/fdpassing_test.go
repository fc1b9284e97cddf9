package node

import (
	"bytes"
	"io/fs"
	"testing"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// contained is this machine as a process sees it that cannot open the workers' files.
type contained struct{ *host.Real }

func (contained) OpenFile(string) (host.ReadOnlyFile, error) { return nil, fs.ErrPermission }

func (contained) ReadFileAt(string, []byte, int64) (int, error) {
	return 0, fs.ErrPermission
}

// TestPassedDescriptors: such a client reads past the worker all the same, large files and small
// ones, and compares what it reads.
func TestPassedDescriptors(t *testing.T) {
	ctx, dir := t.Context(), t.TempDir()
	c, owner := up(t, UpConfig{Dir: dir, Masters: 1, Workers: 1, Port: basePort(t), Capacity: "64MiB"})
	t.Cleanup(func() { down(t, c, owner) })
	cl, err := client.New(client.Config{
		Host: contained{host.NewReal()}, Masters: c.Masters(), Identity: dfs.Identity{User: "ann"},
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
		t.Errorf("%d bytes, %d of them past the worker: %v", len(got), cl.Stats().BytesLocal, err)
	}
	s, err := cl.Stat(ctx, "/small")
	if err != nil {
		t.Fatal(err)
	}
	got := make([]byte, len(small))
	readSmall := func() bool { // batching starts only after many reads
		for range 500 {
			if fuseclient.For(cl).ReadSmallFile(ctx, s, got, nil) {
				return true
			}
		}
		return false
	}
	if !readSmall() || !bytes.Equal(got, small) {
		t.Error("the small file was not read by a short-circuit read")
	}
	for _, path := range backings(t, dir) {
		if err := overwrite(path, 5); err != nil {
			t.Fatal(err)
		}
	}
	if readSmall() {
		t.Error("damage of the small one is not noticed")
	}
	if got, err := cl.ReadFile(ctx, "/large"); err != nil || !bytes.Equal(got, large) {
		t.Errorf("after damage: %d bytes, %v", len(got), err)
	}
}
