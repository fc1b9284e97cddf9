package worker

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/hosttest"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/worker/blockstore"
)

// diskHost is a virtual-time host with a custom file system.
type diskHost struct {
	*hosttest.Virtual
	fs vfs.FS
}

func (h diskHost) FileSystem() host.FileSystem { return h.fs }

// TestIdentitySurvives checks that the worker ID is stable across restarts, and that a crash at any
// point of the first start never leaves a partial ID file.
func TestIdentitySurvives(t *testing.T) {
	memory := vfs.NewMem()
	h := diskHost{hosttest.NewVirtual(1), memory}
	first, lock, err := loadIdentity(h, "/state")
	if err != nil || !strings.HasPrefix(string(first), "worker-") {
		t.Fatalf("%q, %v", first, err)
	}

	if _, _, err := loadIdentity(h, "/state"); !dfs.IsKind(err, dfs.Unavailable) ||
		!strings.Contains(err.Error(), "in use") {
		t.Errorf("a second worker in the directory: %v", err)
	}
	if err := lock.Close(); err != nil {
		t.Fatal(err)
	}

	again, lock, err := loadIdentity(h, "/state")
	if err != nil || again != first {
		t.Errorf("after a restart: %q, %v; it was %q", again, err, first)
	}

	_ = lock.Close()
	for at := 0; ; at++ {
		fs := vfs.NewCrashableMem()
		n, failed := 0, false
		broken := diskHost{
			hosttest.NewVirtual(uint64(at)), errorfs.Wrap(fs, errorfs.InjectorFunc(func(op errorfs.Op) error {
				n++
				if n > at && op.Kind != errorfs.OpFileClose {
					failed = true
					return syscall.EIO
				}
				return nil
			})),
		}

		id, lock, err := loadIdentity(broken, "/state")
		if err != nil && !failed {
			t.Errorf("operation %d: %v", at, err)
		}
		if err != nil && !dfs.IsKind(err, dfs.Unavailable) {
			t.Errorf("operation %d: %v", at, err)
		}
		if lock != nil && err == nil {
			_ = lock.Close()
		}

		next, lock, err2 := loadIdentity(diskHost{hosttest.NewVirtual(99), fs.CrashClone(vfs.CrashCloneCfg{})},
			"/state")
		if err2 != nil || (!failed && next != id) {
			t.Errorf("operation %d: after a crash %q, %v; it was %q", at, next, err2, id)
		}
		if err2 == nil {
			_ = lock.Close()
		}
		if !failed {
			return
		}
	}
}

// TestInvalidIDFile checks that an ID file with invalid content causes an error that names the
// file.
func TestInvalidIDFile(t *testing.T) {
	for _, text := range []string{"", "master-1\n", strings.Repeat("x", 1000)} {
		fs := vfs.NewMem()
		_ = fs.MkdirAll("/state", 0o755)
		f, err := fs.Create("/state/"+idFile, vfs.WriteCategoryUnspecified)
		if err != nil {
			t.Fatal(err)
		}

		_, _ = f.Write([]byte(text))
		_ = f.Close()
		_, _, err = loadIdentity(diskHost{hosttest.NewVirtual(1), fs}, "/state")
		if !dfs.IsKind(err, dfs.Corrupted) || !strings.Contains(err.Error(), "/state/"+idFile) {
			t.Errorf("%.10q: %v", text, err)
		}
	}
}

// TestMasterClientFailover checks which errors make the worker try another master, in which order,
// and when it stops.
func TestMasterClientFailover(t *testing.T) { testenv.Virtual(t, testMasterClientFailover) }

func testMasterClientFailover(t *testing.T) {
	failure := func(kind dfs.Kind) error { return dfs.Errorf(kind, "heartbeat", "", "injected error") }
	hint := func(leader string) error { return &dfs.Error{Kind: dfs.NotLeader, Op: "heartbeat", Leader: leader} }
	for _, test := range []struct {
		name    string
		answers map[string]error // by address
		want    string           // the addresses called, in order
		kind    dfs.Kind
	}{
		{"first is leader", nil, "a", 0},
		{"first is down", map[string]error{"a": failure(dfs.Unavailable)}, "a b", 0},
		{"two are down",
			map[string]error{"a": failure(dfs.Unavailable), "b": failure(dfs.DeadlineExceeded)}, "a b c", 0},
		{"a hint", map[string]error{"a": hint("c")}, "a c", 0},
		{"hint to an unlisted master", map[string]error{"a": hint("d")}, "a d", 0},
		{"a hint to itself", map[string]error{"a": hint("a")}, "a b", 0},
		{"hint to a master that is down", map[string]error{"a": hint("c"), "c": failure(dfs.Unavailable)}, "a c b", 0},
		{"an older master", map[string]error{"a": failure(dfs.UnsupportedFeature)}, "a b", 0},
		{"a refusal", map[string]error{"a": failure(dfs.PermissionDenied)}, "a", dfs.PermissionDenied},
		{"all are down",
			map[string]error{"a": failure(dfs.Unavailable), "b": failure(dfs.Unavailable), "c": hint("")},
			"a b c a b c a", dfs.Unavailable},
		{"hints form a cycle", map[string]error{"a": hint("b"), "b": hint("a")}, "a b a b a b a", dfs.NotLeader},
	} {
		m := newMasterClient(host.NewReal(), []string{"a", "b", "c"}, nil)
		var asked []string
		err := m.call(t.Context(), func(context.Context, proto.BlocksClient) error {
			asked = append(asked, m.finder.Leader())
			return test.answers[m.finder.Leader()]
		})
		if got := strings.Join(asked, " "); got != test.want || (err == nil) != (test.kind == 0) ||
			(err != nil && !dfs.IsKind(err, test.kind)) {
			t.Errorf("%s: called %s, want %s; %v", test.name, got, test.want, err)
		}
		if err == nil && m.finder.Leader() != asked[len(asked)-1] {
			t.Errorf("%s: the leader was not remembered", test.name)
		}
		m.close()
	}

	m := newMasterClient(host.NewReal(), []string{"a", "b"}, nil)
	ctx, cancel := context.WithCancel(t.Context())
	n := 0
	err := m.call(ctx, func(context.Context, proto.BlocksClient) error {
		n++
		cancel()
		return failure(dfs.Unavailable)
	})
	if n != 1 || err == nil {
		t.Errorf("after cancellation: %d calls, %v", n, err)
	}

	m.finder.Failed("a", "")
	m.finder.Failed("a", "") // A second goroutine reports the same failure.
	if m.finder.Leader() != "b" {
		t.Errorf("after two reports of one failure the leader is %s, want b", m.finder.Leader())
	}
}

// closable is an under store that counts calls to Close.
type closable struct {
	ufs.Store
	closed *int
}

func (c closable) Close() error { *c.closed++; return nil }

// TestMountCache checks that concurrent readers open an under store once, that it is reopened after
// a failure or a change of the mount, and that close closes all stores.
func TestMountCache(t *testing.T) {
	v := hosttest.NewVirtual(1)
	err := v.Run(func() {
		opened := 0
		closed := 0
		fail := error(nil)
		table := []*proto.Mount{
			{Id: 1, Path: "/a", Uri: "mem://a"}, {Id: 2, Path: "/b", Uri: "mem://b", ReadOnly: true},
			{Id: 65, Path: "/c", Uri: "mem://c"},
		}

		open := func(ctx context.Context, _ *proto.Mount) (ufs.Store, error) {
			if err := v.Sleep(ctx, time.Second); err != nil {
				return nil, err
			}
			if fail != nil {
				return nil, fail
			}
			opened++
			return closable{closed: &closed}, nil
		}

		fetch := func(context.Context, dfs.MountID) ([]*proto.Mount, error) { return table, nil }
		c := newMountCache(v, open, fetch, slog.New(slog.DiscardHandler))
		ctx := context.Background()
		fail = dfs.Errorf(dfs.PermissionDenied, "open", "", "wrong keys")
		if _, err := c.get(ctx, 1); !dfs.IsKind(err, dfs.PermissionDenied) {
			t.Errorf("a store that does not open: %v", err)
		}

		fail = nil
		var group = host.NewGroup(v, 0)
		for range 10 {
			_ = group.Go(ctx, "get", func() error {
				if _, err := c.get(ctx, 1); err != nil {
					t.Error(err)
				}
				return nil
			})
		}

		began := v.Now()
		_ = group.Go(ctx, "other", func() error { _, err := c.get(ctx, 2); return err })
		shortCtx, cancel := v.WithTimeout(ctx, time.Millisecond)
		if _, err := c.get(shortCtx, 65); !dfs.IsKind(err, dfs.DeadlineExceeded) {
			t.Errorf("get with an expired deadline: %v", err)
		}

		cancel()
		_ = group.Wait(ctx)
		if opened != 2 || v.Now().Sub(began) > 2*time.Second {
			t.Errorf("%d stores opened in %v", opened, v.Now().Sub(began))
		}

		s, err := c.get(ctx, 2)
		if err != nil || !dfs.IsKind(s.Remove(ctx, "x"), dfs.ReadOnly) {
			t.Errorf("a read-only mount's store: %v", err)
		}

		if _, err := c.get(ctx, 9); !dfs.IsKind(err, dfs.NotFound) {
			t.Errorf("get of an unknown mount: %v", err)
		}

		for _, test := range []struct {
			change  func()
			dropped int
		}{
			{func() {}, 0},
			{func() { table[0] = &proto.Mount{Id: 1, Path: "/moved", Uri: "mem://a"} }, 0},
			{func() {
				table[0] = &proto.Mount{Id: 1, Path: "/moved", Uri: "mem://a", Options: map[string]string{"k": "v"}}
			}, 1},
			{func() { table[1] = &proto.Mount{Id: 2, Path: "/b", Uri: "mem://b"} }, 1},
		} {
			test.change()
			if dropped := c.refresh(table); len(dropped) != test.dropped {
				t.Errorf("mounts %v: %d stores dropped, want %d", table, len(dropped), test.dropped)
			}
		}

		if _, err := c.get(ctx, 1); err != nil || opened != 3 {
			t.Errorf("a changed mount's store: %v, %d opened", err, opened)
		}

		c.close()
		if closed != 1 {
			t.Errorf("%d of the 1 open stores closed", closed)
		}
	})
	if err != nil {
		t.Error(err)
	}
}

// TestClosedMountCache checks that an under store that finishes opening after the cache was closed
// is closed immediately.
func TestClosedMountCache(t *testing.T) { testenv.Virtual(t, testClosedMountCache) }

func testClosedMountCache(t *testing.T) {
	closed := 0
	c := newMountCache(host.NewReal(), nil, func(context.Context, dfs.MountID) ([]*proto.Mount, error) {
		return nil, dfs.Errorf(dfs.Unavailable, "mounts", "", "no master")
	}, slog.New(slog.DiscardHandler))
	c.open = func(context.Context, *proto.Mount) (ufs.Store, error) {
		c.close()
		return closable{closed: &closed}, nil
	}
	if _, err := c.get(t.Context(), 1); !dfs.IsKind(err, dfs.Unavailable) {
		t.Errorf("get without a master: %v", err)
	}
	if _, err := c.add(t.Context(), &proto.Mount{Id: 1}); !dfs.IsKind(err, dfs.Unavailable) || closed != 1 {
		t.Errorf("a store opened too late: %v, closed %d times", err, closed)
	}
}

// TestSplitFiles checks that reports are split between files, within the block limit, with at least
// one file per message.
func TestSplitFiles(t *testing.T) {
	files := func(blocks ...int) (all []*proto.CachedFile) {
		for _, n := range blocks {
			all = append(all, &proto.CachedFile{Blocks: make([]uint32, n)})
		}
		return all
	}

	for _, test := range []struct {
		blocks       []int
		limit, front int
	}{
		{nil, 10, 0}, {[]int{3}, 10, 1}, {[]int{30}, 10, 1}, {[]int{5, 5}, 10, 2}, {[]int{5, 6}, 10, 1},
		{[]int{11, 1}, 10, 1}, {[]int{1, 1, 1, 20}, 3, 3},
	} {
		front, rest := splitFiles(files(test.blocks...), test.limit)
		if len(front) != test.front || len(front)+len(rest) != len(test.blocks) {
			t.Errorf("%v by %d: %d and %d files, want %d in front",
				test.blocks, test.limit, len(front), len(rest), test.front)
		}
	}

	big := []blockstore.CachedFile{
		{File: dfs.FileVersion{Inode: 1, Version: 2}, Blocks: make([]uint32, 2*batchBlocks.Default+1),
			Unpersisted: true},
		{File: dfs.FileVersion{Inode: 3}, Blocks: make([]uint32, 1)},
	}
	sizes := ""
	for _, f := range filesToProto(big) {
		sizes += fmt.Sprintf("%d:%d%v ", f.Inode, len(f.Blocks), f.Unpersisted)
	}

	if want := fmt.Sprintf("1:%[1]dtrue 1:%[1]dtrue 1:1true 3:1false ", batchBlocks.Default); sizes != want {
		t.Errorf("%s, want %s", sizes, want)
	}
}

// TestPersisterBounds checks that files beyond the queue limit fail with ResourceExhausted, that
// each result is returned once, and that the oldest results are dropped at the limit.
func TestPersisterBounds(t *testing.T) { testenv.Virtual(t, testPersisterBounds) }

func testPersisterBounds(t *testing.T) {
	block := make(chan struct{})
	w := &Worker{
		h: host.NewReal(), log: slog.New(slog.DiscardHandler), c: Config{PersistConcurrency: 1},
		group: host.NewGroup(host.NewReal(), 0),
	}
	w.ctx, w.cancel = context.WithCancel(t.Context())
	var once sync.Once
	w.mounts = newMountCache(w.h, nil, func(ctx context.Context, _ dfs.MountID) ([]*proto.Mount, error) {
		once.Do(func() { <-block })
		return nil, dfs.Errorf(dfs.Unavailable, "mounts", "", "no master")
	}, w.log)
	p := newPersister(w)
	for i := range maxPersistQueue + 5 {
		p.start(&proto.WorkerCommand{Inode: uint64(i + 1), Version: 1})
		// A duplicate command is ignored if the first was queued, and rejected if the first was
		// rejected.
		p.start(&proto.WorkerCommand{Inode: uint64(i + 1), Version: 1})
	}

	refused := p.takeResults(100)
	if len(refused) != 10 {
		t.Fatalf("%d results, want 10 rejections", len(refused))
	}

	for _, r := range refused {
		if dfs.Kind(r.Error.GetKind()) != dfs.ResourceExhausted || r.Inode <= maxPersistQueue {
			t.Errorf("inode %d: %v", r.Inode, r.Error)
		}
	}

	close(block)
	if err := w.group.Wait(t.Context()); err != nil {
		t.Error(err)
	}
	if n := len(p.running); n != 0 {
		t.Errorf("%d still count as running", n)
	}

	for got := 0; got < maxPersistQueue; {
		batch := p.takeResults(300)
		got += len(batch)
		if len(batch) == 0 || len(batch) > 300 {
			t.Fatalf("%d outcomes in a batch, %d in all", len(batch), got)
		}
	}

	for i := range maxPendingResults + 7 {
		p.report(&proto.WorkerCommand{Inode: uint64(i + 1)}, 1, nil)
	}

	all := p.takeResults(2 * maxPendingResults)
	if len(all) != maxPendingResults || all[0].Inode != 8 {
		t.Errorf("%d outcomes are kept, from inode %d", len(all), all[0].Inode)
	}
	w.cancel()
}

// TestCopyRemote checks how copyRemote handles complete, long, short and failed remote reads.
func TestCopyRemote(t *testing.T) {
	ref := &proto.FileRef{Inode: 1, BlockSize: 10, Length: 10, UfsPath: "f"}
	for _, test := range []struct {
		name string
		read func(offset, length int64) (io.ReadCloser, error)
		done int64
		kind dfs.Kind
	}{
		{"exact", func(_, n int64) (io.ReadCloser, error) {
			return io.NopCloser(strings.NewReader(strings.Repeat("x", int(n)))), nil
		}, 10, 0},
		{"too much", func(int64, int64) (io.ReadCloser, error) {
			return io.NopCloser(strings.NewReader(strings.Repeat("x", 50))), nil
		}, 10, 0},
		{"too little", func(int64, int64) (io.ReadCloser, error) {
			return io.NopCloser(strings.NewReader("xx")), nil
		}, 5, dfs.Unavailable},
		{"not found", func(int64, int64) (io.ReadCloser, error) {
			return nil, dfs.Errorf(dfs.NotFound, "read", "f", "gone")
		}, 3, dfs.NotFound},
	} {
		w := &Worker{}
		w.c.ReadRemote = func(_ context.Context, _ *proto.FileRef, offset, length int64) (io.ReadCloser, error) {
			if offset != 3 || length != 7 {
				t.Errorf("%s: asked for %d+%d", test.name, offset, length)
			}
			return test.read(offset, length)
		}

		var out strings.Builder
		n, err := w.copyRemote(t.Context(), &out, ref, 0, 3, 10, errors.New("not here"))
		if n != test.done || (err == nil) != (test.kind == 0) || (err != nil && !dfs.IsKind(err, test.kind)) ||
			int64(out.Len()) != n-3 {
			t.Errorf("%s: %d bytes, %d written, %v", test.name, n, out.Len(), err)
		}
	}

	if _, err := (&Worker{}).copyRemote(t.Context(), io.Discard, ref, 0, 3, 10,
		errors.New("not here")); !dfs.IsKind(err, dfs.DataLost) {
		t.Errorf("without other workers: %v", err)
	}
}

// TestNextHeartbeatDelay checks that a worker uses the interval requested by the master, up to a
// cap, unless it has changes to report.
func TestNextHeartbeatDelay(t *testing.T) {
	w := &Worker{c: Config{HeartbeatInterval: time.Second}}
	changes := []*proto.CachedFile{{}}
	for _, test := range []struct {
		unsent pendingReport
		want   time.Duration
	}{
		{pendingReport{}, time.Second},
		{pendingReport{interval: 300 * time.Millisecond}, time.Second},
		{pendingReport{interval: 3 * time.Second}, 3 * time.Second},
		{pendingReport{interval: time.Hour}, maxHeartbeatInterval},
		{pendingReport{interval: 3 * time.Second, added: changes}, time.Second},
		{pendingReport{interval: 3 * time.Second, removed: changes}, time.Second},
		{pendingReport{interval: 3 * time.Second, moreResults: true}, time.Second},
		{pendingReport{interval: 3 * time.Second, added: changes, moreCommands: true}, 0},
	} {
		if got := w.nextHeartbeatDelay(&test.unsent); got != test.want {
			t.Errorf("%+v: %v, want %v", test.unsent, got, test.want)
		}
	}
}

// TestLargePersistResults checks that results that exceed one message are split among heartbeats.
func TestLargePersistResults(t *testing.T) { testenv.Virtual(t, testLargePersistResults) }

func testLargePersistResults(t *testing.T) {
	p := newPersister(&Worker{h: host.NewReal(), c: Config{PersistConcurrency: 1}})
	large := &proto.WorkerCommand{Properties: make([]byte, dfs.MaxPropertiesBytes)}
	for range maxResults.Default {
		p.report(large, 1, nil)
	}

	for taken := 0; taken < maxResults.Default; {
		request := &proto.HeartbeatRequest{Persisted: p.takeResults(maxResults.Default)}
		if len(request.Persisted) == 0 || request.SizeVT() > host.MaxMessageBytes {
			t.Fatalf("a heartbeat has %d results in %d bytes", len(request.Persisted), request.SizeVT())
		}
		taken += len(request.Persisted)
	}
}
