package client_test

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/internal/blockio"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/testenv"
)

var allWriteTypes = []dfs.WriteType{dfs.WriteMustCache, dfs.WriteAsyncThrough, dfs.WriteThrough, dfs.WriteCacheThrough}

// holder makes workers hang until the test ends.
type holder struct{ release chan struct{} }

// newHolder returns a holder that releases its workers before the cluster stops.
func newHolder(c *cluster) *holder {
	h := &holder{release: make(chan struct{})}
	c.t.Cleanup(func() { close(h.release) })
	return h
}

// The method at makes the given workers hang whenever event occurs. Each occurrence decrements
// *left, and the workers no longer hang once *left is zero.
func (h *holder) at(event string, left *atomic.Int32, workers ...*memWorker) {
	for _, w := range workers {
		w.with(func() {
			w.hold = func(e string) {
				if e == event && left.Add(-1) >= 0 {
					<-h.release
				}
			}
		})
	}
}

// released checks that the client has freed all data that it kept for resending.
func (c *cluster) released(fs *client.Client) {
	c.t.Helper()
	if held := fs.Stats().WriteBufferBytes; held != 0 {
		c.t.Errorf("%d bytes of replay buffers were leaked", held)
	}
}

// TestStalledUploadGoesElsewhere checks that a write without a deadline fails over from a worker
// that hangs during the write or the commit.
func TestStalledUploadGoesElsewhere(t *testing.T) {
	for _, writeType := range allWriteTypes {
		for _, event := range []string{"write", "commit"} {
			testenv.RunVirtual(t, fmt.Sprintf("%v/%s", writeType, event), func(t *testing.T) {
				c := newCluster(t, 3)
				var left atomic.Int32
				left.Store(1)
				newHolder(c).at(event, &left, c.workers...)
				fs := c.withTimeout(700*time.Millisecond, c.address)
				want := content(1, blockBytes/2)
				c.ok(fs.WriteFile(context.Background(), "/f", want, client.WithWriteType(writeType)))
				if left.Load() >= 1 {
					t.Error("no worker hang was injected")
				}
				if got, err := c.client.ReadFile(c.ctx, "/f"); err != nil || !bytes.Equal(got, want) {
					t.Errorf("%d bytes, %v", len(got), err)
				}
				if s := fs.Stats(); s.Failovers < 1 {
					t.Errorf("%+v, want a failover", s)
				}
				c.released(fs)
			})
		}
	}
}

// TestAllWorkersStall checks that a write fails with Unavailable if all workers hang, and that the
// message says what to do.
func TestAllWorkersStall(t *testing.T) {
	for _, event := range []string{"write", "commit"} {
		testenv.RunVirtual(t, event, func(t *testing.T) {
			c := newCluster(t, 2)
			var left atomic.Int32
			left.Store(1 << 30)
			newHolder(c).at(event, &left, c.workers...)
			fs := c.withTimeout(200*time.Millisecond, c.address)
			err := fs.WriteFile(context.Background(), "/f", content(1, 1000))
			c.wants(dfs.Unavailable, err)

			for _, word := range []string{"write the file again", "did not acknowledge", "paused"} {
				if !strings.Contains(err.Error(), word) {
					t.Errorf("error %q does not contain %q", err, word)
				}
			}

			_, err = c.client.Stat(c.ctx, "/f")
			c.wants(dfs.NotFound, err)
			c.released(fs)
		})
	}
}

// TestStallsAreFew checks that a write does not wait for each of many hanging workers.
func TestStallsAreFew(t *testing.T) { testenv.Virtual(t, testStallsAreFew) }

func testStallsAreFew(t *testing.T) {
	c := newCluster(t, 9)
	var left atomic.Int32
	left.Store(1 << 30)
	newHolder(c).at("commit", &left, c.workers...)
	fs := c.withTimeout(200*time.Millisecond, c.address)
	c.wants(dfs.Unavailable, fs.WriteFile(context.Background(), "/f", content(1, 1000)))

	// The time limit for finding another worker starts after the first stall, and allows about two
	// more stalls.
	if n := 1<<30 - left.Load(); n < 2 || n > 5 {
		t.Errorf("the write waited for %d of 9 workers, want 2 to 5", n)
	}
}

// TestFlowControlStall checks failover from a worker that stops reading, which blocks the writer in
// flow control.
func TestFlowControlStall(t *testing.T) { testenv.Virtual(t, testFlowControlStall) }

func testFlowControlStall(t *testing.T) {
	c := newCluster(t, 2)
	var left atomic.Int32
	left.Store(1)
	newHolder(c).at("write", &left, c.workers...)
	fs := c.withTimeout(1500*time.Millisecond, c.address)
	want := content(2, 24<<20) // more than gRPC's flow control windows hold
	c.ok(fs.WriteFile(context.Background(), "/f", want, client.WithWriteType(dfs.WriteThrough)))
	if got, err := c.client.ReadFile(c.ctx, "/f"); err != nil || !bytes.Equal(got, want) {
		t.Errorf("%d bytes, %v", len(got), err)
	}
	c.released(fs)
}

// TestSlowCommitInUnderStore checks that a slow commit in the under store causes no failover, even
// if it takes longer than a worker may take to accept a chunk.
func TestSlowCommitInUnderStore(t *testing.T) { testenv.Virtual(t, testSlowCommitInUnderStore) }

func testSlowCommitInUnderStore(t *testing.T) {
	c := newCluster(t, 1)
	c.workers[0].with(func() {
		c.workers[0].hold = func(event string) {
			if event == "commit" {
				time.Sleep(1100 * time.Millisecond)
			}
		}
	})

	fs := c.withTimeout(time.Second, c.address)
	c.ok(fs.WriteFile(c.ctx, "/f", content(1, 100), client.WithWriteType(dfs.WriteThrough)))
	if s := fs.Stats(); s.Failovers != 0 {
		t.Errorf("%+v, want no failover", s)
	}
}

// TestWorkersThatAlwaysFail checks that a write ends with the workers' error if they all keep
// failing.
func TestWorkersThatAlwaysFail(t *testing.T) {
	for _, kind := range []dfs.Kind{dfs.Unavailable, dfs.ResourceExhausted, dfs.NoSpace, dfs.Corrupted} {
		for _, event := range []string{"write", "commit"} {
			testenv.RunVirtual(t, fmt.Sprintf("%v/%s", kind, event), func(t *testing.T) {
				c := newCluster(t, 2)
				var attempts atomic.Int32
				for _, w := range c.workers {
					w.with(func() {
						w.fault = func(w *memWorker, e string) error {
							if e != event {
								return nil
							}
							attempts.Add(1)
							return dfs.Errorf(kind, "write", w.id, "it always says so")
						}
					})
				}

				fs := c.withTimeout(300*time.Millisecond, c.address)
				err := fs.WriteFile(context.Background(), "/f", content(1, 1000))
				c.wants(kind, err)
				if !strings.Contains(err.Error(), "it always says so") {
					t.Errorf("%v does not quote the worker's error", err)
				}
				if n := attempts.Load(); n < 2 {
					t.Errorf("%d attempts with two workers, want at least 2", n)
				}
				c.released(fs)
			})
		}
	}
}

// TestPermanentWriteErrors checks that errors that every worker would return cause no failover.
func TestPermanentWriteErrors(t *testing.T) { testenv.Virtual(t, testPermanentWriteErrors) }

func testPermanentWriteErrors(t *testing.T) {
	for _, kind := range []dfs.Kind{
		dfs.UnderStore, dfs.PermissionDenied, dfs.InvalidArgument, dfs.ReadOnly, dfs.Stale,
	} {
		c := newCluster(t, 3)
		var attempts atomic.Int32
		for _, w := range c.workers {
			w.with(func() {
				w.fault = func(*memWorker, string) error {
					attempts.Add(1)
					return dfs.Errorf(kind, "write", "", "no")
				}
			})
		}

		c.wants(kind, c.client.WriteFile(c.ctx, "/f", content(1, 100), client.WithWriteType(dfs.WriteThrough)))
		if n := attempts.Load(); n != 1 {
			t.Errorf("%v: %d attempts, want 1", kind, n)
		}
	}
}

// TestFailureBeyondReplayBuffer checks that a write fails, and leaks no memory, if its worker dies
// after more data was sent than the client keeps for resending.
func TestFailureBeyondReplayBuffer(t *testing.T) {
	testenv.Virtual(t, testFailureBeyondReplayBuffer)
}

func testFailureBeyondReplayBuffer(t *testing.T) {
	c := newCluster(t, 2)
	size := blockio.MaxReplayBytesPerUpload.Default + 4<<20

	for _, w := range c.workers {
		w.with(func() {
			written := 0
			w.fault = func(w *memWorker, event string) error {
				if event != "write" {
					return nil
				}
				written++
				if written > blockio.MaxReplayBytesPerUpload.Default/dfs.PageSizeBytes+2 {
					return errDying(w)
				}
				return nil
			}
		})
	}

	w, err := c.client.Create(c.ctx, "/f", client.WithWriteType(dfs.WriteThrough))
	c.ok(err)

	page := content(1, 1<<20)
	most := int64(0)
	for written := 0; written < size && err == nil; written += len(page) {
		_, err = w.Write(page)
		most = max(most, c.client.Stats().WriteBufferBytes)
	}

	if err == nil {
		err = w.Close()
	}

	c.wants(dfs.Unavailable, err)
	if !strings.Contains(err.Error(), "write the file again") {
		t.Errorf("error %v does not suggest a remedy", err)
	}
	if most == 0 || int(most) > blockio.MaxReplayBytesPerUpload.Default {
		t.Errorf("peak buffered bytes = %d, want 1 to %d", most, blockio.MaxReplayBytesPerUpload.Default)
	}
	if again := w.Close(); again == nil || again.Error() != err.Error() {
		t.Errorf("first error = %v, but the next Close returned %v", err, again)
	}
	c.released(c.client)
}

// TestCopiesNeedWorkers checks that a write with too few workers for its replicas fails, unless one
// joins in time.
func TestCopiesNeedWorkers(t *testing.T) { testenv.Virtual(t, testCopiesNeedWorkers) }

func testCopiesNeedWorkers(t *testing.T) {
	c := newCluster(t, 1)
	fs := c.withTimeout(300*time.Millisecond, c.address)
	twice := []client.CreateOption{client.WithWriteType(dfs.WriteAsyncThrough), client.WithDurableReplicas(2)}
	err := fs.WriteFile(context.Background(), "/f", []byte("x"), twice...)
	c.wants(dfs.Unavailable, err)
	if !strings.Contains(err.Error(), "too few live workers") {
		t.Errorf("error %v does not mention too few live workers", err)
	}

	done := make(chan error, 1)
	go func() { done <- c.client.WriteFile(c.ctx, "/g", []byte("x"), twice...) }()
	c.workers = append(c.workers, startWorker(t, c.h, "late", c.blocks, c.store))
	c.ok(<-done)
	blocks, err := c.client.Locate(c.ctx, "/g")
	c.ok(err)
	if len(blocks) != 1 || len(blocks[0].Workers) != 2 {
		t.Errorf("located %v, want one block on two workers", blocks)
	}
}

// TestSideCopiesAreOptional checks that a CACHE_THROUGH write succeeds if the workers that only
// cache its blocks fail or hang, as long as the worker that writes to the under store succeeds. The
// failed workers must not be reported as locations.
func TestSideCopiesAreOptional(t *testing.T) {
	for name, hang := range map[string]bool{"fails": false, "hangs": true} {
		testenv.RunVirtual(t, name, func(t *testing.T) {
			c := newCluster(t, 3)
			var main atomic.Pointer[memWorker]
			release := make(chan struct{})
			defer close(release)

			var stalls atomic.Int32
			for _, w := range c.workers {
				w.with(func() {
					w.hold = func(event string) {
						if main.CompareAndSwap(nil, w) || main.Load() == w || !hang || event != "commit" {
							return
						}
						stalls.Add(1)
						<-release
					}

					w.fault = func(w *memWorker, event string) error {
						if event == "commit" && main.Load() != w {
							return errDying(w)
						}
						return nil
					}
				})
			}

			fs := c.withTimeout(800*time.Millisecond, c.address)
			want := content(4, 12*blockBytes)
			c.ok(fs.WriteFile(c.ctx, "/f", want, client.WithWriteType(dfs.WriteCacheThrough)))
			blocks, err := c.client.Locate(c.ctx, "/f")
			c.ok(err)

			for _, b := range blocks {
				for _, id := range b.Workers {
					if string(id) != main.Load().id {
						t.Errorf("block %d is located on %s, which never acknowledged it", b.Index, id)
					}
				}
			}

			if hang && stalls.Load() > 2 {
				t.Errorf("the write stalled %d times on two hanging workers, want at most 2", stalls.Load())
			}
			if got, err := c.client.ReadFile(c.ctx, "/f"); err != nil || !bytes.Equal(got, want) {
				t.Errorf("%d bytes, %v", len(got), err)
			}
			c.released(fs)
		})
	}
}

// TestAbortReleasesBuffers checks that Abort at any point frees the replay buffers and leaves no
// file.
func TestAbortReleasesBuffers(t *testing.T) { testenv.Virtual(t, testAbortReleasesBuffers) }

func testAbortReleasesBuffers(t *testing.T) {
	c := newCluster(t, 3)
	for i, writeType := range allWriteTypes {
		for _, size := range []int{0, 100, 1 << 20, blockBytes + 100, 3 * blockBytes} {
			path := dfs.MustPath(fmt.Sprintf("/%d-%d", i, size))
			w, err := c.client.Create(c.ctx, string(path), client.WithWriteType(writeType),
				client.WithDurableReplicas(2))
			c.ok(err)
			if w.Status().BlockSize != blockBytes {
				t.Errorf("BlockSize = %d, want blockBytes", w.Status().BlockSize)
			}

			n, err := w.Write(content(1, size))
			if n != size || err != nil {
				t.Errorf("%s: wrote %d, %v", path, n, err)
			}

			w.Abort()
			w.Abort()
			c.released(c.client)
			c.wants(dfs.Canceled, w.Close())
			_, err = w.Write([]byte("x"))
			c.wants(dfs.Canceled, err)
			_, err = c.client.Stat(c.ctx, string(path))
			c.wants(dfs.NotFound, err)
		}
	}
}

// TestLengthIsCompared checks that a write fails if the worker reports a different length.
func TestLengthIsCompared(t *testing.T) { testenv.Virtual(t, testLengthIsCompared) }

func testLengthIsCompared(t *testing.T) {
	c := newCluster(t, 1)
	c.workers[0].with(func() { c.workers[0].miscount = 1 })
	fs := c.withTimeout(300*time.Millisecond, c.address)
	err := fs.WriteFile(context.Background(), "/f", content(1, 100))
	c.wants(dfs.Unknown, err)
	if !strings.Contains(err.Error(), "101 bytes of 100") {
		t.Errorf("%v does not give both counts", err)
	}
}

// TestWriterSeesItsContextEnd checks that cancellation ends a Close that waits for a hanging
// worker.
func TestWriterSeesItsContextEnd(t *testing.T) { testenv.Virtual(t, testWriterSeesItsContextEnd) }

func testWriterSeesItsContextEnd(t *testing.T) {
	c := newCluster(t, 1)
	var left atomic.Int32
	left.Store(1 << 30)
	newHolder(c).at("write", &left, c.workers...)
	ctx, cancel := context.WithCancel(c.ctx)
	w, err := c.client.Create(ctx, "/f")
	c.ok(err)
	_, err = w.Write(content(1, 1<<20))
	c.ok(err)
	time.AfterFunc(50*time.Millisecond, cancel)
	c.wants(dfs.Canceled, w.Close())
	c.released(c.client)
}

// TestPreparedWriteIsLost checks that a write-through goes to another worker if the leader cannot
// reach the one that has prepared it.
func TestPreparedWriteIsLost(t *testing.T) { testenv.Virtual(t, testPreparedWriteIsLost) }

func testPreparedWriteIsLost(t *testing.T) {
	c := newCluster(t, 2)
	var cut atomic.Pointer[memWorker]
	for _, w := range c.workers {
		w.with(func() {
			w.fault = func(w *memWorker, event string) error {
				if event == "leader" && (cut.CompareAndSwap(nil, w) || cut.Load() == w) {
					return dfs.Errorf(dfs.Unavailable, "commit", "", "injected")
				}
				return nil
			}
		})
	}

	c.ok(c.client.WriteFile(c.ctx, "/f", []byte("data"), client.WithWriteType(dfs.WriteCacheThrough)))
	c.hasBytes("/f", []byte("data"))
	if cut.Load() == nil {
		t.Error("the leader called no worker")
	}
}
