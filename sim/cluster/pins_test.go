package cluster

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/worker/blockstore"
)

// wantPinsConverged checks that, of all the versions on the workers, exactly the current versions
// of the pinned files are pinned. It returns the number of partly cached files.
func (b *testCluster) wantPinsConverged(after string) (partlyCached int) {
	b.t.Helper()
	b.advance(6 * time.Second)

	pinned := map[dfs.FileVersion]bool{}
	b.step("list pins", func(ctx context.Context) error {
		return b.client.WalkDir(ctx, "/", func(_ string, s *dfs.FileStatus, err error) error {
			if err == nil {
				pinned[dfs.FileVersion{Inode: s.ID, Version: s.Version}] = s.Pinned
			}
			return err
		})
	})

	for i := range b.c.Workers {
		complete, _, _ := b.c.Worker(i).Store().ListBlocks(blockstore.Cursor{}, 1<<30)
		partial, _, _ := b.c.Worker(i).Store().ListPartial(dfs.FileVersion{}, 1<<30)
		partlyCached += len(partial)
		for _, f := range append(complete, partial...) {
			if f.Pinned != pinned[f.File] {
				b.t.Fatalf("after %s: worker %d has %+v", after, i, f)
			}
		}
	}
	return partlyCached
}

// pinWorkload changes and reads one file in the directory /d.
type pinWorkload struct {
	*testCluster
	content []byte
	path    string
	stale   *dfs.FileStatus // from before the latest change of the pin
}

func (w *pinWorkload) overwrite(ctx context.Context) (err error) {
	if err := w.client.WriteFile(ctx, w.path, w.content, client.WithParents(),
		client.WithWriteType(dfs.WriteThrough)); err != nil {
		return err
	}
	w.stale, err = w.client.Stat(ctx, w.path)
	return err
}

func (w *pinWorkload) recreate(ctx context.Context) error {
	return errors.Join(w.client.Remove(ctx, "/d", client.RemoveOptions{Recursive: true}), w.overwrite(ctx))
}

func (w *pinWorkload) rename(ctx context.Context) (err error) {
	if err := w.client.Rename(ctx, w.path, w.path+"x"); err != nil {
		return err
	}
	w.path += "x"
	w.stale, err = w.client.Stat(ctx, w.path)
	return err
}

func (w *pinWorkload) togglePin(ctx context.Context) (err error) {
	w.stale, err = w.client.Stat(ctx, w.path)
	if err != nil {
		return err
	}
	if w.stale.Pinned {
		return w.client.Unpin(ctx, "/d")
	}
	return w.client.Pin(ctx, "/d")
}

// readLastPage caches one page, with a status that may be out of date.
func (w *pinWorkload) readLastPage(ctx context.Context) error {
	f, err := w.client.OpenStatus(ctx, w.stale)
	if err != nil {
		return err
	}
	_, err = f.ReadAt(make([]byte, 1), w.stale.Length-2)
	return errors.Join(err, f.Close())
}

// toggleAndFailOver loses the commands that the leader has queued.
func (w *pinWorkload) toggleAndFailOver() {
	w.step("toggle", w.togglePin)
	leader := w.c.Leader()
	w.c.CrashMaster(leader)
	w.advance(5 * time.Second)
	w.restart(leader)
}

// toggleWhileWorkersAreLost changes the pin while the leader queues no commands for the workers.
func (w *pinWorkload) toggleWhileWorkersAreLost() {
	for _, n := range w.c.Workers {
		n.Pause()
	}
	w.advance(8 * time.Second)
	w.step("toggle", w.togglePin)
	for _, n := range w.c.Workers {
		n.Resume()
	}
}

func (w *pinWorkload) toggleAndRestartWorker() {
	w.step("toggle", w.togglePin)
	w.c.Workers[0].Crash()
	w.restart(-1, 0)
}

// TestPinsConverge checks the workers' pins after random bursts of changes, reads and faults, for
// complete and for partly cached blocks.
func TestPinsConverge(t *testing.T) {
	for seed := range uint64(4) {
		settings := DefaultSettings()
		settings.Master.Worker.Lost.Timeout = 5 * time.Second

		w := &pinWorkload{
			testCluster: newTestCluster(t, seed, Config{Masters: 3, Workers: 2, Settings: settings}),
			content:     make([]byte, 100+(seed%2)<<21),
			path:        "/d/f",
		}

		w.step("create", w.overwrite)
		w.step("read", w.readLastPage)
		if partial := w.wantPinsConverged("the first read"); partial != int(seed%2) {
			t.Fatalf("seed %d: %d files are partly cached", seed, partial)
		}

		for range 2 { // Pin, and then unpin.
			w.toggleWhileWorkersAreLost()
			w.wantPinsConverged("the workers have returned")
		}

		do := func(f func(context.Context) error) func() { return func() { w.step("act", f) } }
		actions := []func(){
			do(w.readLastPage), do(w.readLastPage), do(w.readLastPage), do(w.togglePin), do(w.togglePin),
			do(w.overwrite), do(w.rename), do(w.recreate), w.toggleAndFailOver, w.toggleWhileWorkersAreLost,
			w.toggleAndRestartWorker,
		}

		rng := rand.New(rand.NewPCG(seed, 0))
		for round := range 20 {
			burst := rng.Perm(len(actions))[:2]
			for _, i := range burst {
				actions[i]()
			}
			w.wantPinsConverged(fmt.Sprintf("seed %d, round %d, actions %v", seed, round, burst))
		}
	}
}
