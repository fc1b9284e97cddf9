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
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/node/testcluster"
)

// pace is the time between the beginnings of two operations of a writer, as long as they are answered in it: the load is steady, and
// leaves the machine room for what is measured.
const pace = 20 * time.Millisecond

// load is writers that each do the same operations, one after the other, all of which must succeed. So what must be there in the
// end follows from how many each of them did.
type load struct {
	begun   time.Time
	writers []*writer
	stopped atomic.Bool
	done    sync.WaitGroup
}

// writer is one application, with a client of its own: it has to find the new leader by itself. acks and err belong to its task
// until that has ended.
type writer struct {
	dir    dfs.Path
	client *client.Client
	acks   []time.Duration // since the load began
	err    error
	failed atomic.Bool // err is set
}

// startLoad starts n writers, each in a directory of its own.
func startLoad(ctx context.Context, c *testcluster.Cluster, n int) (*load, error) {
	l := &load{begun: time.Now()}
	for i := range n {
		cl, err := c.Client(func(cfg *client.Config) { cfg.Timeout = opTimeout })
		if err != nil {
			return nil, errors.Join(err, l.close())
		}
		w := &writer{dir: dfs.Path(fmt.Sprintf("/writer-%d", i)), client: cl}
		l.writers = append(l.writers, w)
		if err := cl.Mkdir(ctx, w.dir); err != nil {
			return nil, errors.Join(err, l.close())
		}
	}
	for _, w := range l.writers {
		l.done.Go(func() { w.write(ctx, l) })
	}
	return l, nil
}

// write goes on until the load is stopped or an operation fails: clients may have to wait for a leader, and must not see errors.
func (w *writer) write(ctx context.Context, l *load) {
	for i := 0; !l.stopped.Load(); i++ {
		begin := time.Now()
		if err := w.step(ctx, i); err != nil {
			w.err = fmt.Errorf("operation %d in %s was refused: %w", i, w.dir, err)
			w.failed.Store(true)
			return
		}
		w.acks = append(w.acks, time.Since(l.begun))
		time.Sleep(pace - time.Since(begin))
	}
}

// kinds of operations, done in turn.
const kinds = 4

// step does the writer's operation i: a file with content that only workers have, one that goes to the under store as well, a
// directory with a mode, and a new name for the first of them.
//
// Operations depend on each other on purpose. A rename finds the file of three operations before, so that a write that
// was acknowledged and lost ends the writer at once, and not only in the judgement at the end.
func (w *writer) step(ctx context.Context, i int) error {
	p := w.path(i)
	switch i % kinds {
	case 0:
		return w.client.WriteFile(ctx, p, content(p), client.WithWriteType(dfs.WriteMustCache))
	case 1:
		return w.client.WriteFile(ctx, p, content(p))
	case 2:
		return w.client.Mkdir(ctx, p, client.WithMode(directoryMode))
	}
	return w.client.RenameNoReplace(ctx, w.path(i-3), p)
}

const directoryMode = 0o750

func (w *writer) path(i int) dfs.Path { return w.dir.Join(fmt.Sprintf("%07d", i)) }

// content is a function of the path, so that a byte of another file is seen.
func content(p dfs.Path) []byte { return bytes.Repeat([]byte(p+"\n"), 32) }

// check looks for what operation i left, when the writer did n in all.
func (w *writer) check(ctx context.Context, i, n int) error {
	p := w.path(i)
	switch {
	case i%kinds == 2:
		s, err := w.client.Stat(ctx, p)
		if err == nil && (!s.IsDir() || s.Mode != directoryMode) {
			err = fmt.Errorf("it is there with mode %o", s.Mode)
		}
		return err
	case i%kinds == 3:
		return w.holds(ctx, p, content(w.path(i-3)))
	case i%kinds == 0 && i+3 < n:
		there, err := w.client.Exists(ctx, p)
		if err == nil && there {
			err = errors.New("it was renamed, and is still there")
		}
		return err
	}
	return w.holds(ctx, p, content(p))
}

// holds compares a file's content.
func (w *writer) holds(ctx context.Context, p dfs.Path, want []byte) error {
	got, err := w.client.ReadFile(ctx, p)
	if err == nil && !bytes.Equal(got, want) {
		err = fmt.Errorf("it has other content: %.60q", got)
	}
	return err
}

// fault is what writers have met so far; nil while all is well.
func (l *load) fault() error {
	var errs []error
	for _, w := range l.writers {
		if w.failed.Load() {
			errs = append(errs, w.err)
		}
	}
	return errors.Join(errs...)
}

// stop ends the writers and returns when each of their operations was acknowledged, or what they met.
func (l *load) stop() ([][]time.Duration, error) {
	l.stopped.Store(true)
	l.done.Wait()
	var acks [][]time.Duration
	for _, w := range l.writers {
		acks = append(acks, w.acks)
	}
	return acks, l.fault()
}

// judge looks for everything that was acknowledged, and returns how much that is. A writer's first fault ends its part.
//
// Every name that a writer used is looked for, also those that must be gone: a rename that happened in part would leave
// both. It reads through clients that lived through all failovers, as their applications do.
func (l *load) judge(ctx context.Context) (n int, err error) {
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
		errs = append(errs, errors.New("nothing was acknowledged, and so nothing checked"))
	}
	return n, errors.Join(errs...)
}

// close ends the writers and their clients.
func (l *load) close() error {
	_, err := l.stop()
	for _, w := range l.writers {
		err = errors.Join(err, w.client.Close())
	}
	return err
}
