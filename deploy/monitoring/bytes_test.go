//go:build e2e

package monitoring

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/testenv"
)

// workerMetric returns the sum of the worker's series that begin with prefix.
func (c *cluster) workerMetric(t *testing.T, prefix string) (sum float64) {
	t.Helper()
	text, err := get(t.Context(), "http://"+c.Nodes("worker")[0].HTTP+"/metrics")
	must(t, err)

	for line := range strings.Lines(string(text)) {
		if fields := strings.Fields(line); strings.HasPrefix(line, "forebay_worker_"+prefix) {
			value, err := strconv.ParseFloat(fields[len(fields)-1], 64)
			must(t, err)
			sum += value
		}
	}
	return sum
}

// TestWorkerBytes compares a worker's metrics with the bytes that clients really read and wrote.
func TestWorkerBytes(t *testing.T) {
	const size, local = 5 << 20, `read_bytes_total{source="local"}`
	c := startCluster(t, 1)
	ctx := t.Context()
	must(t, c.client.WriteFile(ctx, "/f", make([]byte, size)))

	c.command(t, "fs", "cat", "/f")
	if got := c.workerMetric(t, local); got != size {
		t.Fatalf("after a command has exited, the worker counts %v of its %d bytes", got, size)
	}

	const reads = 3000 // more than one report lists
	f, err := c.client.Open(ctx, "/f")
	must(t, err)
	defer f.Close()

	for range reads {
		_, err := f.ReadAt(make([]byte, 10), 0)
		must(t, err)
	}

	testenv.EventuallyWithin(t, 30*time.Second, "short-circuit reads are counted", func() error {
		if got := c.workerMetric(t, local) - size; got != 10*reads {
			return fmt.Errorf("%d reads of 10 bytes count as %v bytes", reads, got)
		}
		return nil
	})

	const files, fileSize = 1100, 4096 // more than the worker visits in one batch
	for i := range files {
		must(t, c.client.WriteFile(ctx, fmt.Sprint("/", i), make([]byte, fileSize),
			client.WithWriteType(dfs.WriteMustCache)))
	}

	const want = files * (fileSize + 4096) // with the meta files
	testenv.EventuallyWithin(t, 30*time.Second, "unevictable bytes are counted", func() error {
		if got := c.workerMetric(t, "tier_unevictable_bytes"); got != want {
			return fmt.Errorf("%v bytes are unevictable, want %d", got, want)
		}
		return nil
	})
}
