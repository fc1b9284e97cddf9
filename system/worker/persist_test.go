package worker_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"sync"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/ufstest"
	"github.com/forebay/forebay/system/worker"
	"github.com/forebay/forebay/system/worker/blockstore"
)

// commitResult commits the write that the i-th persist result names, and returns the object.
func (f *fixture) commitResult(i int) []byte {
	f.Helper()
	res := f.masters[0].result(i)
	f.client.Commit(&proto.FileRef{
		Inode: res.Inode, Version: res.Version, MountId: res.MountId, UfsPath: res.UfsPath, Length: res.Length,
	}, res.Prepared.GetId())
	return ufstest.Get(f.Context(), f.T, f.under, res.UfsPath, 0, 1<<40)
}

func persistCommand(r *proto.FileRef) *proto.WorkerCommand {
	return &proto.WorkerCommand{
		Action: proto.WorkerCommand_PERSIST, Inode: r.Inode, Version: r.Version, MountId: r.MountId,
		UfsPath: r.UfsPath, Length: r.Length, BlockSize: r.BlockSize,
	}
}

// failingStore fails one step of a write to the under store.
type failingStore struct {
	ufs.Store
	step string
}

func (b failingStore) Create(ctx context.Context, path string, mode ufs.CreateOptions) (ufs.Writer, error) {
	if b.step == "create" {
		return nil, dfs.Errorf(dfs.PermissionDenied, "create", path, "injected error")
	}
	w, err := b.Store.Create(ctx, path, mode)
	return failingWriter{w, b.step}, err
}

type failingWriter struct {
	ufs.Writer
	step string
}

func (w failingWriter) Write(p []byte) (int, error) {
	if w.step == "write" {
		return len(p) / 2, dfs.Errorf(dfs.NoSpace, "write", "", "full")
	}
	return w.Writer.Write(p)
}

func (w failingWriter) Prepare(ctx context.Context) (string, error) {
	if w.step == "prepare" {
		return "", dfs.Errorf(dfs.UnderStore, "prepare", "", "down")
	}
	return w.Writer.Prepare(ctx)
}

// TestPersistFailures checks that each failure is reported to the master with its kind, leaves
// nothing in the under store and keeps the cached data, and that a repeated command succeeds.
func TestPersistFailures(t *testing.T) {
	for _, test := range []struct {
		name   string
		step   string
		change func(*proto.WorkerCommand)
		remote func(offset, length int64) (io.ReadCloser, error)
		kind   dfs.Kind
	}{
		{"create", "create", nil, nil, dfs.PermissionDenied},
		{"write", "write", nil, nil, dfs.NoSpace},
		{"prepare", "prepare", nil, nil, dfs.UnderStore},
		{"no such mount", "", func(c *proto.WorkerCommand) { c.MountId = 9 }, nil, dfs.NotFound},
		{"no block size", "", func(c *proto.WorkerCommand) { c.BlockSize = 0 }, nil, dfs.InvalidArgument},
		{"path outside the under store", "", func(c *proto.WorkerCommand) {
			c.UfsPath = "../x"
		}, nil, dfs.InvalidArgument},
		{"missing blocks", "", func(c *proto.WorkerCommand) { c.Length += 2 * mib }, nil, dfs.DataLost},
		{"remote worker is down", "", func(c *proto.WorkerCommand) { c.Length += 2 * mib },
			func(int64, int64) (io.ReadCloser, error) {
				return nil, dfs.Errorf(dfs.Unavailable, "read", "", "away")
			}, dfs.Unavailable},
		{"short remote read", "", func(c *proto.WorkerCommand) { c.Length += 2 * mib },
			func(int64, int64) (io.ReadCloser, error) {
				return io.NopCloser(bytes.NewReader([]byte("abc"))), nil
			}, dfs.Unavailable},
		{"remote read fails midway", "", func(c *proto.WorkerCommand) { c.Length += 2 * mib },
			func(int64, int64) (io.ReadCloser, error) {
				return io.NopCloser(io.MultiReader(bytes.NewReader([]byte("abc")), failingReader{})), nil
			}, dfs.Unknown},
	} {
		testenv.RunVirtual(t, test.name, func(t *testing.T) {
			f := setup(t, 1)
			f.stop()

			f.start(func(c *worker.Config) {
				c.OpenUFS = func(context.Context, *proto.Mount) (ufs.Store, error) {
					return failingStore{f.under, test.step}, nil
				}
				if test.remote != nil {
					c.ReadRemote = func(
						_ context.Context, _ *proto.FileRef, offset, length int64,
					) (io.ReadCloser, error) {
						return test.remote(offset, length)
					}
				}
			})

			m := f.masters[0]
			r := ref(1, 2*mib)
			f.write(r, 0, r.Length)
			c := persistCommand(r)
			if test.change != nil {
				test.change(c)
			}

			m.enqueue(c)
			f.wait("the result", func() bool { m.mu.Lock(); defer m.mu.Unlock(); return len(m.results) == 1 })
			if e := m.result(0).Error; e == nil || dfs.Kind(e.Kind) != test.kind || m.result(0).Prepared != nil {
				t.Errorf("got %v, want %v", m.result(0), test.kind)
			}

			for e, err := range f.under.List(t.Context(), "", "") {
				t.Errorf("left in the under store: %v, %v", e.Name, err)
			}

			if got, err := f.read(r); err != nil || !bytes.Equal(got, content(1, r.Length)) {
				t.Errorf("the data: %d bytes, %v", len(got), err)
			}
			if test.step != "" {
				return
			}

			m.enqueue(persistCommand(r))
			f.wait("the second result", func() bool { m.mu.Lock(); defer m.mu.Unlock(); return len(m.results) == 2 })
			if got := f.commitResult(1); m.result(1).Error != nil ||
				!bytes.Equal(got, content(1, r.Length)) {
				t.Errorf("second command: %v, %d bytes", m.result(1), len(got))
			}
		})
	}
}

// TestPersistContinuesBlockRemotely checks that a worker that has only the first page of a block
// reads the rest from another worker when it persists the file.
func TestPersistContinuesBlockRemotely(t *testing.T) {
	testenv.Virtual(t, testPersistContinuesBlockRemotely)
}

func testPersistContinuesBlockRemotely(t *testing.T) {
	f := setup(t, 1)
	r := ref(1, 3*mib)
	r.BlockSize = 4 * mib
	want := content(r.Inode, r.Length)
	f.stop()

	f.start(func(c *worker.Config) {
		c.ReadRemote = func(_ context.Context, _ *proto.FileRef, offset, length int64) (io.ReadCloser, error) {
			return io.NopCloser(bytes.NewReader(want[offset : offset+length])), nil
		}
	})

	page := &blockstore.Ref{
		File: dfs.FileVersion{Inode: 1, Version: r.Version}, Length: r.Length, BlockSize: r.BlockSize, Persisted: true,
	}
	if !f.w.Store().Fill(t.Context(), page, 0, want[:mib]) {
		t.Fatal("the first page was not cached")
	}

	m := f.masters[0]
	m.enqueue(persistCommand(r))
	f.wait("the result", func() bool { m.mu.Lock(); defer m.mu.Unlock(); return len(m.results) == 1 })
	if got := f.commitResult(0); m.result(0).Error != nil ||
		!bytes.Equal(got, want) {
		t.Errorf("%v: the object has %d bytes, which differ from the file's", m.result(0), len(got))
	}
}

type failingReader struct{}

func (failingReader) Read([]byte) (int, error) { return 0, errors.New("cut") }

// TestCommands sends each kind of master command for a cached file and for an unknown file. It
// checks that the commands take effect and that none blocks the commands after it.
func TestCommands(t *testing.T) { testenv.Virtual(t, testCommands) }

func testCommands(t *testing.T) {
	f := setup(t, 1)
	m := f.masters[0]
	f.wait("the registration", func() bool { m.mu.Lock(); defer m.mu.Unlock(); return m.beats > 0 })

	for i, action := range []proto.WorkerCommand_Action{
		proto.WorkerCommand_FREE, proto.WorkerCommand_PIN, proto.WorkerCommand_UNPIN,
		proto.WorkerCommand_SET_PERSISTED, 77,
	} {
		inode := uint64(100 + i)
		f.write(ref(inode, 1000), 0, 1000)
		m.enqueue(&proto.WorkerCommand{Action: action, Inode: inode, Version: 1})
		m.enqueue(&proto.WorkerCommand{Action: action, Inode: 9999, Version: 3}) // not cached
	}

	unpersisted := func(inode uint64) (held, flag bool) {
		m.mu.Lock()
		defer m.mu.Unlock()
		flag, held = m.held[dfs.BlockID{File: dfs.FileVersion{Inode: dfs.InodeID(inode), Version: 1}}]
		return held, flag
	}

	f.wait("all commands to take effect", func() bool {
		freed, _ := unpersisted(100)
		_, persisted := unpersisted(103)
		last, flag := unpersisted(104)
		return !freed && !persisted && last && flag
	})
}

// TestPersistOnce checks that repeated commands for a file that is being uploaded are ignored.
func TestPersistOnce(t *testing.T) { testenv.Virtual(t, testPersistOnce) }

func testPersistOnce(t *testing.T) {
	f := setup(t, 1)
	f.stop()

	started, proceed := make(chan struct{}, 10), make(chan struct{})
	f.start(func(c *worker.Config) {
		c.OpenUFS = func(context.Context, *proto.Mount) (ufs.Store, error) {
			return blockingStore{f.under, started, proceed}, nil
		}
	})

	m := f.masters[0]
	r := ref(1, mib)
	f.write(r, 0, r.Length)

	for range 5 {
		m.enqueue(persistCommand(r))
	}

	<-started
	beats := m.beatCount()
	f.wait("some heartbeats", func() bool { return m.beatCount() > beats+5 })
	close(proceed)
	f.wait("the result", func() bool { m.mu.Lock(); defer m.mu.Unlock(); return len(m.results) > 0 })
	beats = m.beatCount()
	f.wait("some heartbeats more", func() bool { return m.beatCount() > beats+5 })

	m.with(func() {
		if len(m.results) != 1 || len(started) != 0 {
			t.Errorf("%d results, %d more writes", len(m.results), len(started))
		}
	})
}

func (m *master) beatCount() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.beats
}

type blockingStore struct {
	ufs.Store
	started, proceed chan struct{}
}

func (w blockingStore) Create(ctx context.Context, path string, mode ufs.CreateOptions) (ufs.Writer, error) {
	w.started <- struct{}{}
	<-w.proceed
	return w.Store.Create(ctx, path, mode)
}

// TestBatches checks registration and heartbeats with more blocks than fit in one message.
func TestBatches(t *testing.T) { testenv.Virtual(t, testBatches) }

func testBatches(t *testing.T) {
	const blocks = 12_000
	f := setup(t, 1)
	m := f.masters[0]
	f.wait("a heartbeat of the first worker", func() bool { return m.beatCount() > 0 })
	f.stop()
	m.forgetWorker()
	f.start(func(c *worker.Config) {
		c.Store.MaxChanges = 100_000
		c.Tiers[0].CapacityBytes = 128 * mib
	})
	f.wait("a heartbeat", func() bool { return m.beatCount() > 0 })
	r := ref(1, blocks)
	r.BlockSize = 1
	f.write(r, 0, blocks)
	f.wait("all blocks to be reported by heartbeats", func() bool { return m.blocks() == blocks })
	m.with(func() {
		m.lease += 10 // Invalidate the worker's lease.
		m.batches = 0
	})

	f.wait("a registration in batches", func() bool {
		m.mu.Lock()
		defer m.mu.Unlock()
		return m.batches == 2 && len(m.held) == blocks
	})

	start := time.Now()
	m.enqueue(&proto.WorkerCommand{Action: proto.WorkerCommand_FREE, Inode: 1})
	f.wait("all to be freed", func() bool { return m.blocks() == 0 })
	t.Logf("freed in %v", time.Since(start))
}

// TestPersistInBatches checks that with PersistConcurrency set to 1, a worker uploads either one
// large file or sixteen small files at a time.
func TestPersistInBatches(t *testing.T) {
	for name, test := range map[string]struct {
		size       int64
		concurrent int
	}{"small": {1000, 16}, "large": {mib, 1}} {
		testenv.RunVirtual(t, name, func(t *testing.T) {
			f := setup(t, 1)
			f.stop()
			files := test.concurrent + 2
			started, proceed := make(chan struct{}, files), make(chan struct{})
			release := sync.OnceFunc(func() { close(proceed) })
			defer release()

			f.start(func(c *worker.Config) {
				c.PersistConcurrency = 1
				c.OpenUFS = func(context.Context, *proto.Mount) (ufs.Store, error) {
					return blockingStore{f.under, started, proceed}, nil
				}
			})

			m := f.masters[0]
			for i := range files {
				r := ref(uint64(i+1), test.size)
				f.write(r, 0, r.Length)
				m.enqueue(persistCommand(r))
			}

			f.wait("a batch", func() bool { return len(started) >= test.concurrent })
			beats := m.beatCount()
			f.wait("some heartbeats", func() bool { return m.beatCount() > beats+5 })
			if len(started) != test.concurrent {
				t.Errorf("%d uploads in progress, want %d", len(started), test.concurrent)
			}

			release()
			f.wait("all results", func() bool { m.mu.Lock(); defer m.mu.Unlock(); return len(m.results) == files })
		})
	}
}
