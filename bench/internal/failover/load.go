package failover

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/node/testcluster"
)

// interval is the time between the starts of a writer's operations. It keeps the load steady and
// leaves CPU time for the cluster.
const interval = 20 * time.Millisecond

// load is a set of writers that each run the same fixed sequence of operations. The expected final
// state therefore follows from each writer's operation count.
type load struct {
	startTime time.Time
	writers   []*writer
	stopped   atomic.Bool
	done      sync.WaitGroup
}

// writer models one application. It has its own client, which must find each new leader. The
// writer's goroutine owns acks and err until that goroutine has finished.
type writer struct {
	dir    dfs.Path
	client *client.Client
	acks   []time.Duration // time of each acknowledgement, relative to the start of the load
	err    error
	failed atomic.Bool // once true, other goroutines may read err
}

// startLoad starts n writers, each in its own directory.
func startLoad(ctx context.Context, c *testcluster.Cluster, n int) (*load, error) {
	l := &load{startTime: time.Now()}
	for i := range n {
		cl, err := c.Client(func(cfg *hostclient.Config) { cfg.Timeout = opTimeout })
		if err != nil {
			return nil, errors.Join(err, l.close())
		}
		w := &writer{dir: dfs.Path(fmt.Sprintf("/writer-%d", i)), client: cl}
		l.writers = append(l.writers, w)
		if err := cl.Mkdir(ctx, string(w.dir)); err != nil {
			return nil, errors.Join(err, l.close())
		}
	}

	for _, w := range l.writers {
		l.done.Go(func() { w.write(ctx, l) })
	}
	return l, nil
}

// write runs operations until the load stops or one fails.
func (w *writer) write(ctx context.Context, l *load) {
	for i := 0; !l.stopped.Load(); i++ {
		start := time.Now()
		if err := w.step(ctx, i); err != nil {
			w.err = fmt.Errorf("operation %d in %s failed: %w", i, w.dir, err)
			w.failed.Store(true)
			return
		}
		w.acks = append(w.acks, time.Since(l.startTime))
		time.Sleep(interval - time.Since(start))
	}
}

// kinds is the number of different operations that a writer cycles through. See writer.step.
const kinds = 4

// step performs operation i. The cycle is: write a MUST_CACHE file, write a file with the default
// write type, create a directory, and rename the first file. The rename fails at once if that
// acknowledged file was lost.
func (w *writer) step(ctx context.Context, i int) error {
	p := w.path(i)
	switch i % kinds {
	case 0:
		return w.client.WriteFile(ctx, string(p), content(p), client.WithWriteType(dfs.WriteMustCache))
	case 1:
		return w.client.WriteFile(ctx, string(p), content(p))
	case 2:
		return w.client.Mkdir(ctx, string(p), client.WithMode(directoryMode))
	}
	return w.client.Rename(ctx, string(w.path(i-3)), string(p), client.WithNoReplace())
}

const directoryMode = 0o750

func (w *writer) path(i int) dfs.Path { return w.dir.Join(fmt.Sprintf("%07d", i)) }

// content returns contents that are unique to the path.
func content(p dfs.Path) []byte { return bytes.Repeat([]byte(p+"\n"), 32) }

// check verifies the effect of operation i, given that the writer completed n operations.
func (w *writer) check(ctx context.Context, i, n int) error {
	p := w.path(i)
	switch {
	case i%kinds == 2:
		s, err := w.client.Stat(ctx, string(p))
		if err == nil && (!s.IsDir() || s.Mode != directoryMode) {
			err = fmt.Errorf("want a directory with the original mode, found mode %o", s.Mode)
		}
		return err
	case i%kinds == 3:
		return w.checkContent(ctx, p, content(w.path(i-3)))
	case i%kinds == 0 && i+3 < n:
		exists, err := w.client.Exists(ctx, string(p))
		if err == nil && exists {
			err = errors.New("the file was renamed but still exists")
		}
		return err
	}
	return w.checkContent(ctx, p, content(p))
}

// checkContent verifies a file's contents.
func (w *writer) checkContent(ctx context.Context, p dfs.Path, want []byte) error {
	got, err := w.client.ReadFile(ctx, string(p))
	if err == nil && !bytes.Equal(got, want) {
		err = fmt.Errorf("wrong content: %.60q", got)
	}
	return err
}

// err returns the writers' errors so far, or nil.
func (l *load) err() error {
	var errs []error
	for _, w := range l.writers {
		if w.failed.Load() {
			errs = append(errs, w.err)
		}
	}
	return errors.Join(errs...)
}

// stop stops the writers and returns their acknowledgement times and errors.
func (l *load) stop() ([][]time.Duration, error) {
	l.stopped.Store(true)
	l.done.Wait()
	var acks [][]time.Duration
	for _, w := range l.writers {
		acks = append(acks, w.acks)
	}
	return acks, l.err()
}

// verify checks the effect of every acknowledged operation and returns the number of operations. It
// uses the writers' own clients, which lived through the failovers. The error holds the first
// failed check of each writer.
func (l *load) verify(ctx context.Context) (n int, err error) {
	errs := make([]error, len(l.writers))
	var all sync.WaitGroup
	for i, w := range l.writers {
		n += len(w.acks)
		all.Go(func() {
			for k := range w.acks {
				if err := w.check(ctx, k, len(w.acks)); err != nil {
					errs[i] = fmt.Errorf("%s was acknowledged: %w", w.path(k), err)
					return
				}
			}
		})
	}

	all.Wait()
	if n == 0 {
		errs = append(errs, errors.New("nothing was acknowledged, so nothing was checked"))
	}
	return n, errors.Join(errs...)
}

// close stops the writers and closes their clients.
func (l *load) close() error {
	_, err := l.stop()
	for _, w := range l.writers {
		err = errors.Join(err, w.client.Close())
	}
	return err
}
