//go:build e2e

package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/node/testcluster"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
)

// TestResizingKeepsTheCache grows a secured cluster from three workers to six and back, while a
// client reads half of the files. Less than 2% of the data may be fetched from the store again.
func TestResizingKeepsTheCache(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()

	check := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}

	dir := t.TempDir()
	store := filepath.Join(dir, "store")
	check(os.Mkdir(store, 0o755))

	files := make([][]byte, 120)
	total := 0.0
	for i := range files {
		files[i] = make([]byte, 1000<<(i%12))
		_, _ = rand.Read(files[i])
		total += float64(len(files[i]))
		check(os.WriteFile(filepath.Join(store, fmt.Sprint(i)), files[i], 0o644))
	}

	c, err := testcluster.Start(testcluster.Config{
		Binary: testenv.Forebay(t), Dir: dir, Masters: 1, Workers: 6, Capacity: "256MiB", RootURI: "file://" + store,
		TLS: true, Metrics: true, Env: []string{"FOREBAY_MASTER_WORKER_LOST_TIMEOUT=6s"},
	})
	check(err)
	t.Cleanup(func() { _ = c.Close() })
	check(c.Ready(ctx))

	client, err := c.Client(nil)
	check(err)
	defer client.Close()

	// readUntil reads the first n files until done returns true.
	readUntil := func(n int, done func() bool) {
		for finished := false; !finished; {
			finished = done()
			for i, want := range files[:n] {
				if got, err := client.ReadFile(ctx, fmt.Sprint("/", i)); err != nil || !bytes.Equal(got, want) {
					t.Fatalf("file %d: %d bytes, %v", i, len(got), err)
				}
			}
			check(c.Host().Sleep(ctx, 200*time.Millisecond))
		}
	}

	live := func(want int) func() bool {
		return func() bool {
			all, err := admin.For(client).Workers(ctx)
			check(err)
			return len(slices.DeleteFunc(all, func(w admin.Worker) bool { return !w.Live })) == want
		}
	}

	fetched := 0.0
	stop := func(workers ...*testcluster.Node) {
		const metric = "forebay_worker_fetched_bytes_total"
		for _, w := range workers {
			values, err := harness.Scrape(ctx, w.HTTP, metric)
			check(err)
			fetched += values[metric]
			w.Kill()
			check(w.Erase())
		}
	}

	w := c.Nodes("worker")
	stop(w[3:]...)
	readUntil(0, live(3))
	readUntil(len(files), live(3))

	check(w[3].Start(), w[4].Start(), w[5].Start())
	readUntil(len(files)/2, live(6))

	_, err = admin.For(client).Decommission(ctx, w[0].Address, w[1].Address, w[3].Address)
	check(err)
	readUntil(len(files)/2, func() bool {
		all, err := admin.For(client).Decommission(ctx)
		check(err)
		return len(slices.DeleteFunc(all, func(w *proto.DecommissioningWorker) bool { return !w.Ready })) == 3
	})

	stop(w[0], w[1], w[3])
	readUntil(len(files), func() bool { return true })
	stop(w[2], w[4], w[5])

	t.Logf("%.0f of %.0f bytes were fetched again", fetched-total, total)
	if fetched < total || fetched >= 1.02*total {
		t.Fail()
	}
}
