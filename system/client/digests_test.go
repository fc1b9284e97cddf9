package client_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"hash/crc32"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/hosttest"
	"github.com/forebay/forebay/system/node"
	pb "github.com/forebay/forebay/system/proto"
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
	c.address = nodes.Masters()[0]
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

// tapped is a host on which each step of a Rewrite passes by tap, which may fail it: a message before it is sent, the answer once it has come.
type tapped struct {
	host.Host
	tap func(proto.Message) error
}

type tappedConn struct {
	host.Conn
	h tapped
}

type tappedStream struct {
	grpc.ClientStream
	h tapped
}

func (h tapped) Dial(target string) (host.Conn, error) {
	conn, err := h.Host.Dial(target)
	return tappedConn{conn, h}, err
}

func (c tappedConn) NewStream(ctx context.Context, d *grpc.StreamDesc, method string, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	s, err := c.Conn.NewStream(ctx, d, method, opts...)
	if err != nil || method != pb.Data_Rewrite_FullMethodName {
		return s, err
	}
	return tappedStream{s, c.h}, nil
}

func (s tappedStream) SendMsg(m any) error {
	if err := s.h.tap(m.(proto.Message)); err != nil {
		return err
	}
	return s.ClientStream.SendMsg(m)
}

func (s tappedStream) RecvMsg(m any) error {
	if err := s.ClientStream.RecvMsg(m); err != nil {
		return err
	}
	return s.h.tap(m.(proto.Message))
}

// TestRewriteOnTheWire: for one changed byte one page leaves the client.
func TestRewriteOnTheWire(t *testing.T) {
	c, _ := withRealWorkers(t, 2)
	var sent atomic.Int64
	c.client = c.newClientOn(tapped{c.h, func(m proto.Message) error { sent.Add(int64(proto.Size(m))); return nil }}, c.address)
	data := content(1, 8*pageBytes)
	w, err := c.rewrite("/f", data, nil)
	c.ok(err)
	data[3*pageBytes]++
	_, err = c.rewrite("/f", data, w.Digests())
	c.ok(err)
	c.hasBytes("/f", data)
	if n := sent.Load(); n < pageBytes || n > pageBytes+1000 {
		t.Errorf("%d bytes were sent", n)
	}
}

// TestRewriteBreaksAnywhere: at whichever step the stream breaks, also after the worker has committed, writing again gives the right file.
func TestRewriteBreaksAnywhere(t *testing.T) {
	c, under := withRealWorkers(t, 1)
	var left atomic.Int64
	c.client = c.newClientOn(tapped{c.h, func(proto.Message) error {
		if left.Add(-1) == 0 {
			return dfs.Errorf(dfs.Unavailable, "write", "", "as the test wants")
		}
		return nil
	}}, c.address)
	for _, kind := range []dfs.WriteType{dfs.WriteMustCache, dfs.WriteCacheThrough} {
		path, data, as := dfs.Path("/"+kind.String()), content(1, 3*pageBytes), client.WithWriteType(kind)
		w, err := c.rewrite(path, data, nil, as)
		c.ok(err)
		for step := range int64(6) { // the header, three pages, the last message, the answer
			left.Store(step + 1)
			data[pageBytes]++
			if w, err = c.rewrite(path, data, w.Digests(), as); err == nil || !w.NeedsAll() {
				t.Fatalf("%v, step %d: needs all: %v, after %v", kind, step, w.NeedsAll(), err)
			}
			w, err = c.rewrite(path, data, nil, as)
			c.ok(err)
			c.hasBytes(path, data)
			if stored, err := os.ReadFile(under + string(path)); kind == dfs.WriteCacheThrough && !bytes.Equal(stored, data) {
				t.Fatalf("step %d: the under store has other bytes: %v", step, err)
			}
		}
	}
}

// TestRewriteOfDamaged: a page that has rotted on the worker's disk does not get into the next version.
func TestRewriteOfDamaged(t *testing.T) {
	c, under := withRealWorkers(t, 1)
	data := content(1, 2*pageBytes)
	w, err := c.rewrite("/f", data, nil)
	c.ok(err)
	c.ok(filepath.WalkDir(filepath.Dir(under), func(path string, _ os.DirEntry, _ error) error {
		if filepath.Ext(path) != ".data" {
			return nil
		}
		return os.WriteFile(path, content(2, len(data)), 0o600)
	}))
	data[0]++
	if w, err = c.rewrite("/f", data, w.Digests()); !w.NeedsAll() {
		t.Fatalf("the damage was not met: %v", err)
	}
	_, err = c.rewrite("/f", data, nil)
	c.ok(err)
	c.hasBytes("/f", data)
}

// TestRewriteNotAgain: who has given up, or has sent all bytes already, is not told to write again. A mount would do so for ever.
func TestRewriteNotAgain(t *testing.T) {
	c, data := newCluster(t, 1), content(1, pageBytes)
	first, err := c.rewrite("/f", data, nil)
	c.ok(err)
	ctx, cancel := context.WithCancel(c.ctx)
	w, err := c.client.Create(ctx, "/f", client.WithOverwrite(), client.WithFormer(first.Digests()))
	c.ok(err)
	cancel()
	_, err = w.Write(data)
	if c.wants(dfs.Canceled, w.CloseWithError(err)); w.NeedsAll() {
		t.Error("after the context's end")
	}
	c.workers[0].with(func() {
		c.workers[0].fault = func(*memWorker, string) error { return dfs.Errorf(dfs.PermissionDenied, "write", "", "no") }
	})
	if w, err = c.rewrite("/f", data, nil); err == nil || w.NeedsAll() {
		t.Errorf("after all was sent: %v", err)
	}
}

// TestRewriteOfABeginning: digests are of the whole pages that both the copy and the version have.
func TestRewriteOfABeginning(t *testing.T) {
	c, _ := withRealWorkers(t, 1)
	data := content(1, 4*pageBytes)
	for copied, want := range map[int]int64{0: 0, pageBytes - 1: 0, 2*pageBytes - 1: pageBytes, len(data): 2 * pageBytes} {
		c.ok(c.client.WriteFile(c.ctx, "/f", data[:3*pageBytes-1]))
		s, err := c.client.Stat(c.ctx, "/f")
		c.ok(err)
		before := c.client.Stats().BytesUnchanged
		_, err = c.rewrite("/f", data, c.client.DigestsOf(s, bytes.NewReader(data[:copied])))
		if got := c.client.Stats().BytesUnchanged - before; err != nil || got != want {
			t.Errorf("a copy of %d bytes: %d left out, want %d: %v", copied, got, want, err)
		}
		c.hasBytes("/f", data)
	}
}
