package client_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"hash/crc32"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/hosttest"
	"github.com/forebay/forebay/system/node"
)

const pageBytes = dfs.PageSizeBytes

// withRealWorkers is a cluster of production nodes, whose client reads by streams, and the folder of its under store.
func withRealWorkers(t *testing.T, workers int) (c *cluster, under string) {
	c = &cluster{t: t, h: host.NewReal(), ctx: t.Context()}
	port, err := hosttest.FreePorts(90)
	c.ok(err)
	dir := t.TempDir()
	nodes, err := node.StartCluster(c.h, node.UpConfig{Dir: dir, Masters: 1, Workers: workers, Port: port, Capacity: "1GiB"})
	c.ok(err)
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
		defer cancel()
		c.ok(nodes.Stop(ctx))
	})
	c.ok(nodes.Ready(c.ctx))
	c.client = c.newClientFor(client.Config{Host: c.h, Masters: nodes.Masters(), Identity: dfs.Identity{User: "root"}, BlockSizeBytes: blockBytes, NotLocal: true})
	return c, filepath.Join(dir, "under")
}

// rewrite makes one attempt at the next version.
func (c *cluster) rewrite(path dfs.Path, data []byte, former *client.Digests, opts ...client.Option) (*client.Writer, error) {
	w, err := c.client.Create(c.ctx, path, append(opts, client.WithOverwrite(), client.WithFormer(former))...)
	c.ok(err)
	_, err = w.Write(data)
	return w, w.CloseWithError(err)
}

func (c *cluster) hasBytes(path dfs.Path, want []byte) {
	c.t.Helper()
	if got, err := c.client.ReadFile(c.ctx, path); err != nil || !bytes.Equal(got, want) {
		c.t.Fatalf("%s has %d bytes, which are not the %d that were written: %v", path, len(got), len(want), err)
	}
}

// edited is a changed copy, and how many bytes of it lie in whole pages that are as before.
func edited(r *rand.Rand, before []byte) (after []byte, same int64) {
	after = bytes.Clone(before)
	switch r.IntN(5) {
	case 0:
		after = after[:max(len(after)-r.IntN(pageBytes), pageBytes)]
	case 1:
		after = after[:len(after)/pageBytes*pageBytes]
	case 2:
		after = append(after, make([]byte, r.IntN(2*pageBytes))...)
	case 3:
		copy(after[pageBytes:], after[:pageBytes]) // a known page in another place
	default:
		after[r.IntN(len(after))]++
	}
	for end := pageBytes; end <= min(len(before), len(after)); end += pageBytes {
		if bytes.Equal(before[end-pageBytes:end], after[end-pageBytes:end]) {
			same += pageBytes
		}
	}
	return after, same
}

// TestRewriteModel: on three workers, which need each other's pages, every version has the model's bytes and exactly its unchanged pages are left out.
func TestRewriteModel(t *testing.T) {
	c, under := withRealWorkers(t, 3)
	r := rand.New(rand.NewPCG(6, 2))
	for _, kind := range []dfs.WriteType{dfs.WriteCacheThrough, dfs.WriteMustCache, dfs.WriteAsyncThrough, dfs.WriteThrough} {
		var former *client.Digests
		path, data, same := dfs.Path("/"+kind.String()), content(1, 5*pageBytes+9), int64(0)
		for step := range 12 {
			before := c.client.Stats().BytesUnchanged
			w, err := c.rewrite(path, data, former, client.WithWriteType(kind), client.WithDurableReplicas(2))
			if got := c.client.Stats().BytesUnchanged - before; err != nil || got != same {
				t.Fatalf("%v, step %d: %d bytes were left out, want %d: %v", kind, step, got, same, err)
			}
			c.hasBytes(path, data)
			if stored, err := os.ReadFile(under + string(path)); kind == dfs.WriteCacheThrough && !bytes.Equal(stored, data) {
				t.Fatalf("step %d: the under store has other bytes: %v", step, err)
			}
			former = w.Digests()
			if data, same = edited(r, data); kind == dfs.WriteThrough {
				same = 0
			}
		}
	}
}

// TestRewriteSameChecksum: pages that end in their own CRC32C all have the same one, and are told apart.
func TestRewriteSameChecksum(t *testing.T) {
	c, _ := withRealWorkers(t, 1)
	var former *client.Digests
	for seed := range uint64(2) {
		data := content(seed, pageBytes-4)
		data = binary.LittleEndian.AppendUint32(data, crc32.Checksum(data, crc32.MakeTable(crc32.Castagnoli)))
		w, err := c.rewrite("/f", data, former)
		c.ok(err)
		c.hasBytes("/f", data)
		former = w.Digests()
	}
}

// TestRewriteNeedsAll: a write that cannot have its pages leaves the file as it was, says so, and succeeds with all bytes.
func TestRewriteNeedsAll(t *testing.T) {
	real, _ := withRealWorkers(t, 1)
	first := content(1, 3*pageBytes)
	second := append(content(2, pageBytes), first[pageBytes:]...)
	for path, tt := range map[dfs.Path]struct {
		c        *cluster
		kind     dfs.WriteType // of the first version
		believed []byte
	}{
		"/older-worker":  {newCluster(t, 1), dfs.WriteCacheThrough, first},
		"/not-cached":    {real, dfs.WriteThrough, first},
		"/wrong-digests": {real, dfs.WriteCacheThrough, second},
	} {
		c, through := tt.c, client.WithWriteType(dfs.WriteCacheThrough)
		c.ok(c.client.WriteFile(c.ctx, path, first, client.WithWriteType(tt.kind)))
		s, err := c.client.Stat(c.ctx, path)
		c.ok(err)
		w, err := c.rewrite(path, second, c.client.DigestsOf(s, bytes.NewReader(tt.believed)), through)
		if err == nil || !w.NeedsAll() || w.Digests() != nil {
			t.Fatalf("%s: needs all: %v, after %v", path, w.NeedsAll(), err)
		}
		c.hasBytes(path, first)
		_, err = c.rewrite(path, second, nil, through)
		c.ok(err)
		c.hasBytes(path, second)
	}
}

// TestRewriteOfAnother: digests of another file or block size are not used. These workers would refuse that.
func TestRewriteOfAnother(t *testing.T) {
	c, data := newCluster(t, 1), content(1, pageBytes)
	w, err := c.rewrite("/f", data, nil)
	c.ok(err)
	other, err := c.rewrite("/g", data, w.Digests())
	c.ok(err)
	if d := w.Digests(); d.Of(w.Status().File()) == nil || d.Of(other.Status().File()) != nil {
		t.Error("digests do not know their version")
	}
	s := *w.Status()
	s.Length, s.BlockSize = pageBytes, 2*s.BlockSize
	_, err = c.rewrite("/f", data, c.client.DigestsOf(&s, bytes.NewReader(data)))
	c.ok(err)
}
