//go:build e2e

package node

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/fstest"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/hosttest"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs/drivers"
)

// basePort returns the first of a range of free ports for an embedded cluster.
func basePort(t testing.TB) int {
	t.Helper()
	port, err := hosttest.FreePorts(httpWorkerPort + 2)
	if err != nil {
		t.Fatal(err)
	}
	return port
}

func up(t testing.TB, cfg UpConfig) (*Cluster, *client.Client) {
	t.Helper()
	h := host.NewReal()
	cfg.Exported = []string{"/"} // The parent of t.TempDir is private.
	c, err := StartCluster(h, cfg)
	if err != nil {
		t.Fatal(err)
	}

	if err := c.Ready(context.Background()); err != nil {
		t.Fatal(err)
	}

	cl, err := hostclient.On(h, client.Config{
		Masters: c.Masters(), Identity: dfs.Identity{User: "root", Groups: []string{"root"}},
		Timeout: 20 * time.Second,
	})
	if err != nil {
		t.Fatal(err)
	}
	return c, cl
}

func down(t testing.TB, c *Cluster, cl *client.Client) {
	t.Helper()
	_ = cl.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	if err := c.Stop(ctx); err != nil {
		t.Errorf("stop: %v", err)
	}
}

func start(t testing.TB, masters, workers int) (*Cluster, *client.Client) {
	c, cl := up(t,
		UpConfig{Dir: t.TempDir(), Masters: masters, Workers: workers, Port: basePort(t), Capacity: "512MiB"})
	t.Cleanup(func() { down(t, c, cl) })
	return c, cl
}

// TestSecondStartFindsTheData checks that a restart keeps the layout and the files of every write
// type.
func TestSecondStartFindsTheData(t *testing.T) { testenv.Virtual(t, testSecondStartFindsTheData) }

func testSecondStartFindsTheData(t *testing.T) {
	ctx := context.Background()
	cfg := UpConfig{Dir: t.TempDir(), Masters: 1, Workers: 2, Port: basePort(t), Capacity: "64MiB"}
	c, cl := up(t, cfg)
	content := map[dfs.Path][]byte{}
	for i, w := range []dfs.WriteType{
		dfs.WriteCacheThrough, dfs.WriteMustCache, dfs.WriteThrough, dfs.WriteAsyncThrough,
	} {
		p := dfs.Path("/" + w.String())
		content[p] = bytes.Repeat([]byte{byte('a' + i)}, 300_000*(i+1))
		if err := cl.WriteFile(ctx, string(p), content[p], client.WithWriteType(w)); err != nil {
			t.Fatal(err)
		}
	}

	down(t, c, cl)
	c, cl = up(t, UpConfig{Dir: cfg.Dir})
	defer func() { down(t, c, cl) }()

	if c.layout.Workers != 2 || c.layout.Port != cfg.Port {
		t.Errorf("the layout changed: %+v", c.layout)
	}

	for p, want := range content {
		if got, err := cl.ReadFile(ctx, string(p)); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s: %d bytes of %d, %v", p, len(got), len(want), err)
		}
	}

	if _, err := StartCluster(host.NewReal(), UpConfig{Dir: cfg.Dir, Masters: 3}); !dfs.IsKind(err,
		dfs.InvalidArgument) {
		t.Errorf("restart with a different number of masters: %v", err)
	}
}

// TestFSInterface runs fstest.TestFS against the client's io/fs implementation.
func TestFSInterface(t *testing.T) { testenv.Virtual(t, testFSInterface) }

func testFSInterface(t *testing.T) {
	_, cl := start(t, 1, 1)
	ctx := context.Background()
	files := map[string]string{"a/b/c": "deep", "a/empty": "", "top": strings.Repeat("x", 3_000)}
	for name, content := range files {
		p := dfs.Path("/" + name)
		if err := cl.Mkdir(ctx, string(p.Parent()), client.WithParents()); err != nil {
			t.Fatal(err)
		}
		if err := cl.WriteFile(ctx, string(p), []byte(content)); err != nil {
			t.Fatal(err)
		}
	}

	if err := fstest.TestFS(cl.FS(ctx), "a/b/c", "a/empty", "top"); err != nil {
		t.Error(err)
	}
}

// TestLargeFile checks whole, positional and concurrent reads of a file with blocks on several
// workers.
func TestLargeFile(t *testing.T) { testenv.Virtual(t, testLargeFile) }

func testLargeFile(t *testing.T) {
	_, cl := start(t, 1, 2)
	ctx := context.Background()
	data := make([]byte, 9<<20+12_345)
	for i := range data {
		data[i] = byte(i*7 + i>>13)
	}

	for _, w := range []dfs.WriteType{
		dfs.WriteCacheThrough, dfs.WriteMustCache, dfs.WriteAsyncThrough, dfs.WriteThrough,
	} {
		p := dfs.Path("/large-" + w.String())
		if err := cl.WriteFile(ctx, string(p), data, client.WithWriteType(w), client.WithBlockSize(2<<20)); err != nil {
			t.Fatalf("%v: %v", w, err)
		}

		f, err := cl.Open(ctx, string(p))
		if err != nil {
			t.Fatal(err)
		}

		var wg sync.WaitGroup
		for i := range 16 {
			wg.Go(func() {
				offset := int64(i) * 599_999
				buf := make([]byte, 400_000)
				if n, err := f.ReadAt(buf, offset); err != nil || !bytes.Equal(buf[:n], data[offset:offset+int64(n)]) {
					t.Errorf("%v: read at %d: %d bytes, %v", w, offset, n, err)
				}
			})
		}

		wg.Wait()
		if _, err := f.Seek(-5, io.SeekEnd); err != nil {
			t.Error(err)
		}
		if tail, err := io.ReadAll(f); err != nil || !bytes.Equal(tail, data[len(data)-5:]) {
			t.Errorf("%v: tail %v, %v", w, tail, err)
		}
		if got, err := cl.ReadFile(ctx, string(p)); err != nil || !bytes.Equal(got, data) {
			t.Errorf("%v: whole: %d bytes, %v", w, len(got), err)
		}
		_ = f.Close()
	}
}

// TestOverwriteKeepsOpenReaders checks that an open file still reads its version after an
// overwrite.
func TestOverwriteKeepsOpenReaders(t *testing.T) {
	testenv.Virtual(t, testOverwriteKeepsOpenReaders)
}

func testOverwriteKeepsOpenReaders(t *testing.T) {
	_, cl := start(t, 1, 1)
	ctx := context.Background()
	first, second := bytes.Repeat([]byte("1"), 200_000), bytes.Repeat([]byte("2"), 100_000)
	if err := cl.WriteFile(ctx, "/f", first); err != nil {
		t.Fatal(err)
	}

	f, err := cl.Open(ctx, "/f")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()

	if err := cl.WriteFile(ctx, "/f", second, client.WithOverwrite()); err != nil {
		t.Fatal(err)
	}
	if got, err := io.ReadAll(f); err != nil || !bytes.Equal(got, first) {
		t.Errorf("the reader that was open: %d bytes, %v", len(got), err)
	}
	if got, err := cl.ReadFile(ctx, "/f"); err != nil || !bytes.Equal(got, second) {
		t.Errorf("a new reader: %d bytes, %v", len(got), err)
	}
	if _, err := cl.Create(ctx, "/f"); !dfs.IsKind(err, dfs.AlreadyExists) {
		t.Errorf("without overwrite: %v", err)
	}
}

// TestSetModTimeKeepsVersion checks that setting the modification time does not create a new
// version, although it changes the under store's fingerprint, and that external changes are still
// detected.
func TestSetModTimeKeepsVersion(t *testing.T) { testenv.Virtual(t, testSetModTimeKeepsVersion) }

func testSetModTimeKeepsVersion(t *testing.T) {
	ctx := t.Context()
	c, cl := start(t, 1, 1)
	const p = dfs.Path("/f")
	when := time.Unix(1_000_000_000, 5000)
	if err := cl.WriteFile(ctx, string(p), []byte("content"), client.WithWriteType(dfs.WriteCacheThrough)); err != nil {
		t.Fatal(err)
	}

	version := func(want uint64) {
		t.Helper()
		if err := cl.SetAttr(ctx, string(p), client.Attributes{ModTime: &when}); err != nil {
			t.Fatal(err)
		}
		s, err := cl.Stat(ctx, string(p), client.WithSyncInterval(0))
		if err != nil || s.Version != want || (!s.ModTime.Equal(when) && want == 1) {
			t.Errorf("version %d of %v: %v; want %d of %v", s.Version, s.ModTime, err, want, when)
		}
	}

	version(1)
	if err := os.WriteFile(filepath.Join(c.Dir, "under", "f"), []byte("CONTENT"), 0o644); err != nil {
		t.Fatal(err)
	}
	version(2)
}

// TestAsyncThroughArrives checks that an ASYNC_THROUGH file is persisted under its new name after a
// rename.
func TestAsyncThroughArrives(t *testing.T) { testenv.Virtual(t, testAsyncThroughArrives) }

func testAsyncThroughArrives(t *testing.T) {
	c, cl := start(t, 1, 2)
	ctx := context.Background()
	data := bytes.Repeat([]byte("persist me "), 100_000)
	if err := cl.WriteFile(ctx, "/a", data, client.WithWriteType(dfs.WriteAsyncThrough),
		client.WithDurableReplicas(2), client.WithBlockSize(1<<20)); err != nil {
		t.Fatal(err)
	}

	locations, err := cl.Locate(ctx, "/a")
	if err != nil {
		t.Fatal(err)
	}

	for _, b := range locations {
		if len(b.Workers) != 2 {
			t.Errorf("block %d is on %d workers, want 2", b.Index, len(b.Workers))
		}
	}

	if err := cl.Rename(ctx, "/a", "/b"); err != nil {
		t.Fatal(err)
	}

	deadline := time.Now().Add(30 * time.Second)
	for {
		s, err := cl.Stat(ctx, "/b")
		if err != nil {
			t.Fatal(err)
		}
		if s.Persist == dfs.Persisted {
			break
		}
		if time.Now().After(deadline) {
			t.Fatal("the file was not persisted")
		}
		time.Sleep(20 * time.Millisecond)
	}

	got, err := os.ReadFile(filepath.Join(c.Dir, "under", "b"))
	if err != nil || !bytes.Equal(got, data) {
		t.Errorf("under store: %d bytes, %v", len(got), err)
	}

	if _, err := os.Stat(filepath.Join(c.Dir, "under", "a")); err == nil {
		t.Error("the old name is in the under store too")
	}
}

// TestThreeMasters checks that stopping the leader delays writes only briefly and loses nothing.
func TestThreeMasters(t *testing.T) { testenv.Virtual(t, testThreeMasters) }

func testThreeMasters(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}

	c, cl := start(t, 3, 1)
	ctx := context.Background()
	var before int
	for i, m := range c.masters {
		if m.Serving() {
			before = i
		}
	}

	for i := range 20 {
		if err := cl.WriteFile(ctx, fmt.Sprintf("/f%d", i), []byte("x")); err != nil {
			t.Fatal(err)
		}
	}

	stopped := make(chan error, 1)
	go func() {
		stop, cancel := context.WithTimeout(ctx, 20*time.Second)
		defer cancel()
		stopped <- c.masters[before].Stop(stop)
	}()

	// The leader hands over leadership before it waits for open streams, so no write should stall
	// for long.
	longest := time.Duration(0)
	for i := 0; len(stopped) == 0; i++ {
		begin := time.Now()
		if err := cl.WriteFile(ctx, fmt.Sprintf("/meanwhile%d", i), []byte("y")); err != nil {
			t.Fatal(err)
		}
		longest = max(longest, time.Since(begin))
		time.Sleep(10 * time.Millisecond) // Otherwise virtual time would stand still.
	}

	if err := <-stopped; err != nil {
		t.Errorf("stop the leader: %v", err)
	}
	if longest > 1500*time.Millisecond {
		t.Errorf("a write took %v while the leader stopped", longest)
	}

	for i := range 20 {
		if got, err := cl.ReadFile(ctx, fmt.Sprintf("/f%d", i)); err != nil || string(got) != "x" {
			t.Errorf("file %d: %q, %v", i, got, err)
		}
	}
	c.masters = append(c.masters[:before], c.masters[before+1:]...)
}

func TestProbes(t *testing.T) { testenv.Virtual(t, testProbes) }

func testProbes(t *testing.T) {
	c, _ := start(t, 1, 1)
	for path, want := range map[string]string{
		"/healthz": "ok", "/readyz": "ok", "/metrics": "forebay_master_serving 1",
	} {
		res, err := testenv.HTTPClient().Get("http://" + c.layout.address(httpMasterPort) + path)
		if err != nil {
			t.Fatal(err)
		}
		body, err := io.ReadAll(res.Body)
		_ = res.Body.Close()
		if err != nil || res.StatusCode != http.StatusOK || !strings.Contains(string(body), want) {
			t.Errorf("%s: %d %.200s, %v", path, res.StatusCode, body, err)
		}
	}

	res, err := testenv.HTTPClient().Get("http://" + c.layout.address(httpWorkerPort) + "/metrics")
	if err != nil {
		t.Fatal(err)
	}

	body, _ := io.ReadAll(res.Body)
	_ = res.Body.Close()
	if !strings.Contains(string(body), "forebay_worker_tier_capacity_bytes") {
		t.Error("the worker exports no tier metrics")
	}
}

func TestUpRefusesImpossibleLayouts(t *testing.T) {
	testenv.Virtual(t, testUpRefusesImpossibleLayouts)
}

func testUpRefusesImpossibleLayouts(t *testing.T) {
	for _, cfg := range []UpConfig{{Masters: 2}, {Masters: -1}, {Workers: 99}, {Capacity: "much"}} {
		cfg.Dir = t.TempDir()
		if _, err := StartCluster(host.NewReal(), cfg); !dfs.IsKind(err, dfs.InvalidArgument) {
			t.Errorf("%+v: %v", cfg, err)
		}
	}

	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "cluster.json"), []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := StartCluster(host.NewReal(), UpConfig{Dir: dir}); !dfs.IsKind(err, dfs.Corrupted) {
		t.Errorf("a broken layout: %v", err)
	}
}

// TestUpExplainsAndStops checks that Up prints its usage hints and stops cleanly when canceled.
func TestUpExplainsAndStops(t *testing.T) { testenv.Virtual(t, testUpExplainsAndStops) }

func testUpExplainsAndStops(t *testing.T) {
	ctx, cancel := context.WithCancel(context.Background())
	out := &lockedBuffer{}
	done := make(chan error, 1)
	go func() {
		done <- Up(ctx, host.NewReal(), UpConfig{Dir: t.TempDir(), Port: basePort(t), Out: out})
	}()

	deadline := time.Now().Add(30 * time.Second)
	for !strings.Contains(out.String(), "Ctrl-C") {
		if time.Now().After(deadline) {
			t.Fatalf("the cluster did not start: %s", out)
		}
		time.Sleep(10 * time.Millisecond)
	}

	cancel()
	if err := <-done; err != nil {
		t.Errorf("a clean stop ends with %v", err)
	}
}

type lockedBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *lockedBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *lockedBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

// BenchmarkReadWarm measures parallel reads of cached 20 KB files.
func BenchmarkReadWarm(b *testing.B) {
	_, cl := start(b, 1, 1)
	ctx := context.Background()
	data := bytes.Repeat([]byte("x"), 20_000)
	const files = 200
	for i := range files {
		if err := cl.WriteFile(ctx, fmt.Sprintf("/f%d", i), data); err != nil {
			b.Fatal(err)
		}
	}

	b.SetBytes(int64(len(data)))
	b.SetParallelism(4)
	b.ResetTimer()

	b.RunParallel(func(pb *testing.PB) {
		for i := 0; pb.Next(); i++ {
			if got, err := cl.ReadFile(ctx, fmt.Sprintf("/f%d", i%files)); err != nil ||
				len(got) != len(data) {
				b.Errorf("%d bytes, %v", len(got), err)
				return
			}
		}
	})
}

// TestQuorumGrows checks that a joining master catches up, can become the leader and can be removed
// again.
func TestQuorumGrows(t *testing.T) { testenv.Virtual(t, testQuorumGrows) }

func testQuorumGrows(t *testing.T) {
	c, cl := start(t, 1, 1)
	ctx := context.Background()
	for i := range 50 {
		if err := cl.WriteFile(ctx, fmt.Sprintf("/f%d", i), []byte("x")); err != nil {
			t.Fatal(err)
		}
	}

	cfg := c.masterConfig(0)
	dir := t.TempDir()
	m := &cfg.Master
	m.ID = "joiner"
	m.Join = true
	m.Peers = nil
	m.HTTP.Address = ""
	m.Address, m.Journal.Address = "127.0.0.1:0", fmt.Sprintf("127.0.0.1:%d", basePort(t))
	m.Journal.Dir, m.Metadata.Dir = filepath.Join(dir, "journal"), filepath.Join(dir, "metadata")
	joiner, err := StartMaster(c.h, cfg, slog.New(slog.DiscardHandler), drivers.Drivers{})
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		stop, cancel := context.WithTimeout(ctx, 20*time.Second)
		defer cancel()
		_ = joiner.Stop(stop)
	}()

	conn, err := c.h.Dial(c.Masters()[0])
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()

	admin := proto.NewAdminClient(conn)
	call, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()

	res, err := admin.ChangeMembership(call, &proto.ChangeMembershipRequest{Change: &proto.ChangeMembershipRequest_Add{
		Add: &proto.Member{Id: "joiner", Address: m.Journal.Address}}})
	if err != nil || len(res.Members) != 2 {
		t.Fatalf("add: %v, %v", res, err)
	}

	if _, err := admin.ChangeMembership(call, &proto.ChangeMembershipRequest{
		Change: &proto.ChangeMembershipRequest_Transfer{Transfer: "joiner"},
	}); err != nil {
		t.Fatalf("transfer: %v", err)
	}

	deadline := time.Now().Add(20 * time.Second)
	for !joiner.Serving() {
		if time.Now().After(deadline) {
			t.Fatal("the new master does not lead")
		}
		time.Sleep(10 * time.Millisecond)
	}

	second, err := hostclient.On(c.h, client.Config{
		Masters: []string{joiner.Address()}, Identity: dfs.Identity{User: "root"},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer second.Close()

	n := 0
	for _, err := range second.List(ctx, "/") {
		if err != nil {
			t.Fatal(err)
		}
		n++
	}

	if n != 50 {
		t.Errorf("the new master lists %d of 50 files", n)
	}

	// A client configured with only the old master follows the leader hint.
	if err := cl.WriteFile(ctx, "/after", []byte("y")); err != nil {
		t.Errorf("through the old master: %v", err)
	}

	conn2, err := c.h.Dial(joiner.Address())
	if err != nil {
		t.Fatal(err)
	}
	defer conn2.Close()

	if _, err := proto.NewAdminClient(conn2).ChangeMembership(call,
		&proto.ChangeMembershipRequest{Change: &proto.ChangeMembershipRequest_Transfer{Transfer: "m1"}}); err != nil {
		t.Fatalf("transfer back: %v", err)
	}

	for !c.masters[0].Serving() {
		if time.Now().After(deadline) {
			t.Fatal("the old master does not lead again")
		}
		time.Sleep(10 * time.Millisecond)
	}

	if res, err := admin.ChangeMembership(call, &proto.ChangeMembershipRequest{
		Change: &proto.ChangeMembershipRequest_Remove{Remove: "joiner"},
	}); err != nil || len(res.Members) != 1 {
		t.Errorf("remove: %v, %v", res, err)
	}

	if err := cl.WriteFile(ctx, "/alone", []byte("z")); err != nil {
		t.Errorf("write after removing the new master: %v", err)
	}
}
