package client_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
)

// errDying returns the error of a failing worker.
func errDying(w *memWorker) error { return dfs.Errorf(dfs.Unavailable, "serve", w.id, "it is dying") }

// TestDamagedChunkMidStream checks that a corrupt chunk after good ones is read again.
func TestDamagedChunkMidStream(t *testing.T) { testenv.Virtual(t, testDamagedChunkMidStream) }

func testDamagedChunkMidStream(t *testing.T) {
	c := newCluster(t, 2)
	want := content(14, 2*blockBytes)
	c.ok(c.client.WriteFile(c.ctx, "/f", want, client.WithWriteType(dfs.WriteThrough)))

	var chunks atomic.Int32
	for _, w := range c.workers {
		w.with(func() {
			w.fault = func(w *memWorker, event string) error {
				if event == "read" && chunks.Add(1) == 2 {
					// A later chunk could be on the stream that the client abandons.
					w.damage = 1
				}
				return nil
			}
		})
	}

	if got, err := c.client.ReadFile(c.ctx, "/f"); err != nil || !bytes.Equal(got, want) {
		t.Fatalf("%d bytes, %v", len(got), err)
	}
	if s := c.client.Stats(); s.CorruptChunks != 1 || s.Failovers != 1 {
		t.Errorf("stats = %+v, want 1 corrupt chunk and 1 failover", s)
	}
}

// TestReaderAgainstModel compares random reads and seeks with a bytes.Reader while workers fail at
// random.
func TestReaderAgainstModel(t *testing.T) {
	for seed := range uint64(2) {
		testenv.RunVirtual(t, fmt.Sprint("seed ", seed), func(t *testing.T) {
			c := newCluster(t, 4)
			rnd := rand.New(rand.NewPCG(seed, 99))
			want := content(seed, 3*blockBytes+rnd.IntN(blockBytes))
			c.ok(c.client.WriteFile(c.ctx, "/f", want, client.WithWriteType(dfs.WriteThrough)))

			for i, w := range c.workers {
				faults := rand.New(rand.NewPCG(seed, uint64(i)))
				w.with(func() { w.fault = randomFault(faults) })
			}

			f, err := c.client.Open(c.ctx, "/f")
			c.ok(err)
			defer f.Close()

			model := bytes.NewReader(want)
			for step := range 100 {
				if err := modelStep(rnd, f, model, len(want)); err != nil {
					t.Fatalf("step %d: %v", step, err)
				}
			}
		})
	}
}

// randomFault fails or corrupts one chunk in eight.
func randomFault(rnd *rand.Rand) func(w *memWorker, event string) error {
	return func(w *memWorker, event string) error {
		switch rnd.IntN(16) {
		case 0:
			return errDying(w)
		case 1:
			w.damage = 1
		}
		return nil
	}
}

// modelStep applies one random operation to both readers and compares the results.
func modelStep(rnd *rand.Rand, f *client.File, model *bytes.Reader, size int) error {
	p := make([]byte, rnd.IntN(blockBytes))
	q := []byte(nil)
	q = make([]byte, len(p))
	switch rnd.IntN(4) {
	case 0:
		offset := int64(rnd.IntN(size + 10))
		whence := io.SeekStart
		if rnd.IntN(3) == 0 {
			offset = -int64(rnd.IntN(size))
			whence = io.SeekEnd
		}

		a, errA := f.Seek(offset, whence)
		b, errB := model.Seek(offset, whence)
		if a != b || (errA == nil) != (errB == nil) {
			return fmt.Errorf("seek(%d, %d): %d, %v; want %d, %v", offset, whence, a, errA, b, errB)
		}
		return nil
	case 1:
		offset := int64(rnd.IntN(size + 10))
		a, errA := f.ReadAt(p, offset)
		b, errB := model.ReadAt(q, offset)
		return sameRead(fmt.Sprintf("ReadAt(+%d, %d)", len(p), offset), p, q, a, b, errA, errB)
	case 2:
		a, errA := io.ReadFull(f, p)
		b, errB := io.ReadFull(model, q)
		return sameRead(fmt.Sprintf("ReadFull(+%d)", len(p)), p, q, a, b, errA, errB)
	}

	// Read may return fewer bytes, so read as many from the model.
	a, errA := f.Read(p)
	b, errB := model.Read(q[:a])
	if a == 0 && len(p) > 0 {
		b, errB = model.Read(q)
	}
	return sameRead(fmt.Sprintf("Read(+%d)", len(p)), p, q, a, b, errA, errB)
}

func sameRead(what string, p, q []byte, a, b int, errA, errB error) error {
	eof := func(err error) error {
		if err == nil || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
			return err
		}
		return fmt.Errorf("not an end: %w", err)
	}
	if a != b || !bytes.Equal(p[:a], q[:b]) || fmt.Sprint(eof(errA)) != fmt.Sprint(errB) {
		return fmt.Errorf("%s: %d bytes, %v; want %d, %v (equal %v)",
			what, a, errA, b, errB, bytes.Equal(p[:min(a, b)], q[:min(a, b)]))
	}
	return nil
}

// TestWriterAgainstModel checks files written in random pieces while workers fail at random.
func TestWriterAgainstModel(t *testing.T) { testenv.Virtual(t, testWriterAgainstModel) }

func testWriterAgainstModel(t *testing.T) {
	c := newCluster(t, 4)
	for i, w := range c.workers {
		faults := rand.New(rand.NewPCG(5, uint64(i)))
		w.with(func() {
			w.fault = func(w *memWorker, event string) error {
				if event == "write" && faults.IntN(12) == 0 {
					return errDying(w)
				}
				return nil
			}
		})
	}

	rnd := rand.New(rand.NewPCG(1, 2))
	for i := range 24 {
		// An empty file waits for the queued files of its directory, which these workers never
		// persist.
		path := dfs.MustPath(fmt.Sprintf("/d%d/f", i))
		writeType := dfs.WriteType(i % 4)
		w, err := c.client.Create(c.ctx, string(path), client.WithWriteType(writeType), client.WithBlockSize(1<<20),
			client.WithDurableReplicas(2), client.WithParents())
		c.ok(err)

		var model bytes.Buffer
		for range rnd.IntN(6) {
			piece := content(rnd.Uint64(), rnd.IntN(900_000))
			model.Write(piece)

			if rnd.IntN(2) == 0 {
				_, err = w.Write(piece)
			} else {
				_, err = w.ReadFrom(
					io.MultiReader(bytes.NewReader(piece[:len(piece)/3]), bytes.NewReader(piece[len(piece)/3:])))
			}

			c.ok(err)
			if w.Length() != int64(model.Len()) {
				t.Fatalf("%s: length %d, want %d", path, w.Length(), model.Len())
			}
		}

		if i%5 == 4 {
			w.Abort()
			_, err := c.client.Stat(c.ctx, string(path))
			c.wants(dfs.NotFound, err)
			continue
		}

		c.ok(w.Close())
		c.ok(w.Close())
		if _, err := w.Write([]byte("x")); !dfs.IsKind(err, dfs.InvalidArgument) {
			t.Errorf("a write after Close: %v", err)
		}
		if got, err := c.client.ReadFile(c.ctx, string(path)); err != nil || !bytes.Equal(got, model.Bytes()) {
			t.Fatalf("%s (%v): %d bytes, want %d, %v", path, writeType, len(got), model.Len(), err)
		}
	}
}

// idleReader returns neither bytes nor an error.
type idleReader struct{}

func (idleReader) Read([]byte) (int, error) { return 0, nil }

// TestReadFromIdleReader checks that ReadFrom gives up on a reader that makes no progress.
func TestReadFromIdleReader(t *testing.T) { testenv.Virtual(t, testReadFromIdleReader) }

func testReadFromIdleReader(t *testing.T) {
	c := newCluster(t, 1)
	w, err := c.client.Create(c.ctx, "/f")
	c.ok(err)
	if _, err := w.ReadFrom(idleReader{}); !errors.Is(err, io.ErrNoProgress) {
		t.Errorf("got %v, want io.ErrNoProgress", err)
	}

	boom := errors.New("boom")
	if err := w.CloseWithError(boom); !errors.Is(err, boom) {
		t.Errorf("CloseWithError = %v, want the given error", err)
	}

	_, err = c.client.Stat(c.ctx, "/f")
	c.wants(dfs.NotFound, err)
}

// TestFileContracts checks the edge cases of io.ReaderAt, io.Seeker and io.Closer.
func TestFileContracts(t *testing.T) { testenv.Virtual(t, testFileContracts) }

func testFileContracts(t *testing.T) {
	c := newCluster(t, 1)
	c.ok(c.client.WriteFile(c.ctx, "/f", []byte("0123456789")))
	c.ok(c.client.Mkdir(c.ctx, "/d"))
	f, err := c.client.Open(c.ctx, "/f")
	c.ok(err)
	if n, err := f.ReadAt(nil, 100); n != 0 || err != nil {
		t.Errorf("an empty ReadAt: %d, %v", n, err)
	}
	if n, err := f.ReadAt(make([]byte, 10), 0); n != 10 || err != nil {
		t.Errorf("ReadAt of the whole file = %d, %v; want 10, nil", n, err)
	}
	if n, err := f.ReadAt(make([]byte, 1), 10); n != 0 || !errors.Is(err, io.EOF) {
		t.Errorf("ReadAt at the end = %d, %v; want 0, EOF", n, err)
	}

	_, err = f.ReadAt(make([]byte, 1), -1)
	c.wants(dfs.InvalidArgument, err)

	for _, bad := range [][2]int{{-1, io.SeekStart}, {-11, io.SeekEnd}, {0, 3}, {0, -1}} {
		_, err = f.Seek(int64(bad[0]), bad[1])
		c.wants(dfs.InvalidArgument, err)
	}

	if at, err := f.Seek(100, io.SeekStart); at != 100 || err != nil {
		t.Errorf("Seek past the end = %d, %v; want 100, nil", at, err)
	}
	if n, err := f.Read(make([]byte, 1)); n != 0 || !errors.Is(err, io.EOF) {
		t.Errorf("read past the end: %d, %v", n, err)
	}
	if n, err := f.Read(nil); n != 0 || err != nil {
		t.Errorf("an empty Read: %d, %v", n, err)
	}

	c.ok(f.Close())
	c.ok(f.Close())

	for _, read := range []func() error{
		func() error { _, err := f.ReadAt(make([]byte, 1), 0); return err },
		func() error {
			_, err := f.Seek(0, io.SeekStart)
			c.ok(err)
			_, err = f.Read(make([]byte, 1))
			return err
		},
	} {
		c.wants(dfs.InvalidArgument, read())
	}

	_, err = c.client.Open(c.ctx, "/d")
	c.wants(dfs.IsDirectory, err)
	_, err = c.client.Open(c.ctx, "/none")
	c.wants(dfs.NotFound, err)
}

// shortWriter accepts half of each write.
type shortWriter struct{ n int }

func (w *shortWriter) Write(p []byte) (int, error) { w.n += len(p) / 2; return len(p) / 2, nil }

// TestWriteToShort checks that WriteTo reports a short write and advances only by the accepted
// bytes.
func TestWriteToShort(t *testing.T) { testenv.Virtual(t, testWriteToShort) }

func testWriteToShort(t *testing.T) {
	c := newCluster(t, 1)
	want := content(3, 5000)
	c.ok(c.client.WriteFile(c.ctx, "/f", want))
	f, err := c.client.Open(c.ctx, "/f")
	c.ok(err)
	defer f.Close()

	out := &shortWriter{}
	if n, err := f.WriteTo(out); !errors.Is(err, io.ErrShortWrite) || n != int64(out.n) {
		t.Errorf("%d bytes, %v", n, err)
	}
	if rest, err := io.ReadAll(f); err != nil || !bytes.Equal(rest, want[out.n:]) {
		t.Errorf("ReadAll after the short write: wrong data (%d bytes), err = %v", len(rest), err)
	}
}

// TestStaleForManyReaders checks that concurrent readers of a stale version all switch to the new
// one.
func TestStaleForManyReaders(t *testing.T) { testenv.Virtual(t, testStaleForManyReaders) }

func testStaleForManyReaders(t *testing.T) {
	c := newCluster(t, 2)
	for round := range 20 {
		path := dfs.MustPath(fmt.Sprintf("/f%d", round))
		c.ok(c.client.WriteFile(c.ctx, string(path), content(1, 1000), client.WithWriteType(dfs.WriteThrough)))
		f, err := c.client.Open(c.ctx, string(path))
		c.ok(err)
		want := content(uint64(round), 2000)
		w, err := c.store.Create(c.ctx, string(path[1:]), ufs.CreateOptions{})
		c.ok(err)
		_, err = w.Write(want)
		c.ok(err)
		_, err = w.Commit(c.ctx, ufs.CommitOptions{Mode: 0o644})
		c.ok(err)

		var wg sync.WaitGroup
		for i := range 8 {
			wg.Go(func() {
				p := make([]byte, 100)
				if _, err := f.ReadAt(p, int64(i*100)); err != nil || !bytes.Equal(p, want[i*100:i*100+100]) {
					t.Errorf("round %d, reader %d: %v, equal %v", round, i, err, bytes.Equal(p, want[i*100:i*100+100]))
				}
			})
		}

		wg.Wait()
		c.ok(f.Close())
	}
}

// withTimeout returns a client with the given timeout.
func (c *cluster) withTimeout(timeout time.Duration, masters ...string) *client.Client {
	fs, err := hostclient.On(c.h, client.Config{
		Masters: masters, Identity: dfs.Identity{User: "root"}, Timeout: timeout,
		WriteType:     dfs.WriteMustCache,
		WorkerListAge: 20 * time.Millisecond,
	})
	c.ok(err)
	c.t.Cleanup(func() { _ = fs.Close() })
	return fs
}

// TestNoMasterEndsInTime checks that concurrent callers without deadlines all fail after a single
// timeout.
func TestNoMasterEndsInTime(t *testing.T) { testenv.Virtual(t, testNoMasterEndsInTime) }

func testNoMasterEndsInTime(t *testing.T) {
	c := newCluster(t, 0)
	const timeout = 300 * time.Millisecond
	fs := c.withTimeout(timeout, "127.0.0.1:1")
	began := time.Now()
	var wg sync.WaitGroup
	for i := range 24 { // All callers wait for the same session to be opened.
		wg.Go(func() {
			var err error
			switch i % 4 {
			case 0:
				err = fs.Mkdir(context.Background(), "/a")
			case 1:
				_, err = fs.Stat(context.Background(), "/a")
			case 2:
				err = fs.Rename(context.Background(), "/a", "/b")
			default:
				_, err = admin.For(fs).Workers(context.Background())
			}

			if !dfs.IsKind(err, dfs.DeadlineExceeded) {
				t.Errorf("caller %d: %v", i, err)
			}
		})
	}

	wg.Wait()
	if took := time.Since(began); took > 6*timeout {
		t.Errorf("the last caller returned after %v, with a timeout of %v", took, timeout)
	}
}

// TestHungMaster checks that both batched and unary operations time out if the master never
// responds.
func TestHungMaster(t *testing.T) { testenv.Virtual(t, testHungMaster) }

func testHungMaster(t *testing.T) {
	c := newCluster(t, 0)
	hung := make(chan struct{})
	c.proxy.lose = func(b *pb.OperationBatch) error {
		if len(b.Operations) > 0 {
			<-hung
		}
		return nil
	}
	defer close(hung)

	fs := c.withTimeout(400*time.Millisecond, c.address)
	for name, call := range map[string]func() error{
		"batch": func() error { _, err := fs.Stat(context.Background(), "/"); return err },
		"call":  func() error { _, err := admin.For(fs).Mounts(context.Background()); return err },
	} {
		began := time.Now()
		c.wants(dfs.DeadlineExceeded, call())
		if took := time.Since(began); took > 3*time.Second {
			t.Errorf("%s: ended after %v", name, took)
		}
	}
}

// TestHungWorker checks that a read fails over from a worker that hangs while its connection is
// alive.
func TestHungWorker(t *testing.T) { testenv.Virtual(t, testHungWorker) }

func testHungWorker(t *testing.T) {
	c := newCluster(t, 2)
	want := content(8, 1000)
	c.ok(c.client.WriteFile(c.ctx, "/f", want, client.WithWriteType(dfs.WriteThrough)))
	hung := make(chan struct{})
	defer close(hung)

	var once sync.Once
	for _, w := range c.workers {
		w.with(func() {
			w.stall = func() {
				first := false
				once.Do(func() { first = true })
				if first {
					<-hung
				}
			}
		})
	}

	fs := c.withTimeout(400*time.Millisecond, c.address)
	f, err := fs.Open(context.Background(), "/f")
	c.ok(err)
	defer f.Close()

	if got, err := io.ReadAll(f); err != nil || !bytes.Equal(got, want) {
		t.Errorf("%d bytes, %v", len(got), err)
	}
	if s := fs.Stats(); s.Failovers != 1 {
		t.Errorf("%+v, want one failover", s)
	}
}

// TestReadersGoOnWithoutMaster checks that an open file can be read promptly while no master
// responds.
func TestReadersGoOnWithoutMaster(t *testing.T) { testenv.Virtual(t, testReadersGoOnWithoutMaster) }

func testReadersGoOnWithoutMaster(t *testing.T) {
	c := newCluster(t, 2)
	want := content(9, 4*blockBytes)
	c.ok(c.client.WriteFile(c.ctx, "/f", want, client.WithWriteType(dfs.WriteThrough)))
	fs := c.withTimeout(10*time.Second, c.address)
	f, err := fs.Open(c.ctx, "/f")
	c.ok(err)
	defer f.Close()

	p := make([]byte, 10)
	_, err = f.ReadAt(p, 0) // This loads the worker list.
	c.ok(err)
	c.proxy.down.Store(true)
	time.Sleep(50 * time.Millisecond) // Let the cached worker list expire.
	began := time.Now()
	if got, err := io.ReadAll(f); err != nil || !bytes.Equal(got, want) {
		t.Errorf("%d bytes, %v", len(got), err)
	}
	if took := time.Since(began); took > 5*time.Second {
		t.Errorf("it took %v", took)
	}
}

// TestNotUTF8 checks that an operation with invalid UTF-8 fails without affecting others.
func TestNotUTF8(t *testing.T) { testenv.Virtual(t, testNotUTF8) }

func testNotUTF8(t *testing.T) {
	c := newCluster(t, 0)
	c.ok(c.client.Mkdir(c.ctx, "/a"))
	bad := "\xff\xfe"
	stop := make(chan struct{})
	var wg sync.WaitGroup
	for range 4 {
		wg.Go(func() {
			for {
				select {
				case <-stop:
					return
				default:
				}
				if _, err := c.client.Stat(c.ctx, "/a"); err != nil {
					t.Errorf("a concurrent valid call: %v", err)
					return
				}
			}
		})
	}

	for _, err := range []error{
		c.client.SetAttr(c.ctx, "/a", client.Attributes{Owner: &bad}),
		c.client.SetXattr(c.ctx, "/a", bad, nil, client.XattrAny),
		admin.For(c.client).Mount(c.ctx, admin.Mount{Path: "/m", URI: bad}),
		c.client.As(dfs.Identity{User: bad}).Mkdir(c.ctx, "/b"),
	} {
		if !dfs.IsKind(err, dfs.InvalidArgument) {
			t.Errorf("got %v, want invalid argument", err)
		}
	}

	close(stop)
	wg.Wait()
	c.ok(c.client.Mkdir(c.ctx, "/c"))
}

// TestCanceledContext checks that an operation with a canceled context does not start, and that
// cancellation discards a Writer's file.
func TestCanceledContext(t *testing.T) { testenv.Virtual(t, testCanceledContext) }

func testCanceledContext(t *testing.T) {
	c := newCluster(t, 1)
	ended, cancel := context.WithCancel(c.ctx)
	cancel()
	_, err := c.client.Stat(ended, "/")
	c.wants(dfs.Canceled, err)
	c.wants(dfs.Canceled, c.client.Mkdir(ended, "/never"))
	exists, err := c.client.Exists(c.ctx, "/never")
	if exists || err != nil {
		t.Errorf("Exists after Mkdir with a canceled context = %v, %v; want false, nil", exists, err)
	}

	w, err := c.client.Create(c.ctx, "/f")
	c.ok(err)
	w.Abort()
	life, end := context.WithCancel(c.ctx)
	w, err = c.client.Create(life, "/g")
	c.ok(err)
	_, err = w.Write([]byte("x"))
	c.ok(err)
	end()
	c.wants(dfs.Canceled, w.Close())
	_, err = c.client.Stat(c.ctx, "/g")
	c.wants(dfs.NotFound, err)
}

// TestClosedClient checks that all operations of a closed client fail with Canceled.
func TestClosedClient(t *testing.T) { testenv.Virtual(t, testClosedClient) }

func testClosedClient(t *testing.T) {
	c := newCluster(t, 1)
	c.ok(c.client.WriteFile(c.ctx, "/f", []byte("x")))
	c.ok(c.client.Close())
	view := c.client.As(dfs.Identity{User: "ann"})
	_, err := view.Stat(c.ctx, "/f")
	for _, err := range []error{
		err, c.client.Mkdir(c.ctx, "/d"), c.client.Rename(c.ctx, "/f", "/g"),
		c.client.Remove(c.ctx, "/f", client.RemoveOptions{Recursive: true}),
	} {
		c.wants(dfs.Canceled, err)
	}
}
