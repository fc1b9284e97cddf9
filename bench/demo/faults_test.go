//go:build e2e

package demo

import (
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/node/nodetest"
	"github.com/forebay/forebay/system/node/testcluster"
	"github.com/forebay/forebay/system/testenv"
)

// TestVerifyFailover checks that a lost or changed write, no write after the kill, and no new
// leader are each reported.
func TestVerifyFailover(t *testing.T) { testenv.Virtual(t, testVerifyFailover) }

func testVerifyFailover(t *testing.T) {
	c, _ := nodetest.Embedded(t)
	if err := c.Mkdir(t.Context(), "/demo"); err != nil {
		t.Fatal(err)
	}

	d := &demo{
		cfg: Config{Out: io.Discard}, ctx: t.Context(), client: c, c: &testcluster.Cluster{},
		report: &Report{LeaderBefore: "m1"},
	}
	var stop atomic.Bool
	go func() {
		defer stop.Store(true)
		for {
			if ok, err := c.Exists(t.Context(), "/demo/000004"); ok || err != nil {
				return
			}
		}
	}()

	acked, err := d.write(&stop)
	if err != nil || len(acked) < 5 {
		t.Fatalf("%d writes, %v", len(acked), err)
	}

	start := acked[0].at.Add(-time.Second)
	changed, lost := acked[2], acked[3]
	changed.data = []byte("another record")
	lost.path = "/demo/lost"

	for name, tt := range map[string]struct {
		acked  []written
		killed time.Time
		want   string
	}{
		"changed":                {append([]written{changed}, acked...), start, "/demo/000002 was acknowledged"},
		"lost":                   {append([]written{lost}, acked...), start, "/demo/lost was acknowledged"},
		"nothing after the kill": {acked, acked[len(acked)-1].at, "nothing was written after"},
		"nothing at all":         {nil, start, "nothing was written after"},
		"no new leader":          {acked, start, "no new leader"},
	} {
		if err := d.verifyFailover(tt.acked, tt.killed); err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: %v, want %q", name, err, tt.want)
		}
	}
}

// TestFailoverGap checks how FailoverGap is computed: among the intervals between consecutive
// acknowledgements that end after the leader was killed, it is the longest.
func TestFailoverGap(t *testing.T) { testenv.Virtual(t, testFailoverGap) }

func testFailoverGap(t *testing.T) {
	c, _ := nodetest.Embedded(t)
	at := func(ms int) time.Time { return time.UnixMilli(int64(ms)) }
	for _, tt := range []struct {
		acked  []int // times in ms
		killed int
		want   time.Duration
	}{
		{[]int{0, 900, 910, 920, 1500, 1510}, 915, 580 * time.Millisecond},
		{[]int{0, 900, 910, 920, 1500, 1510}, 905, 580 * time.Millisecond},
		// The interval containing the kill counts in full.
		{[]int{0, 10, 400, 450}, 20, 390 * time.Millisecond},
		{[]int{0, 10, 20, 30}, 25, 10 * time.Millisecond},
		{[]int{50, 60}, 10, 10 * time.Millisecond}, // no interval precedes the first acknowledgement
	} {
		d := &demo{
			cfg: Config{Out: io.Discard}, ctx: t.Context(), client: c, c: &testcluster.Cluster{}, report: &Report{},
		}
		var acked []written
		for _, ms := range tt.acked {
			w := written{path: dfs.Path(fmt.Sprintf("/%d", ms)), data: []byte("x"), at: at(ms)}
			if err := c.WriteFile(t.Context(), string(w.path), w.data, client.WithOverwrite()); err != nil {
				t.Fatal(err)
			}
			acked = append(acked, w)
		}

		_ = d.verifyFailover(acked, at(tt.killed)) // fails because there is no leader
		if d.report.FailoverGap != tt.want {
			t.Errorf("%v, killed at %d: gap %v, want %v", tt.acked, tt.killed, d.report.FailoverGap, tt.want)
		}
	}
}

// TestWriteEndsAtItsFirstError checks that the writer returns its first error.
func TestWriteEndsAtItsFirstError(t *testing.T) { testenv.Virtual(t, testWriteEndsAtItsFirstError) }

func testWriteEndsAtItsFirstError(t *testing.T) {
	c, _ := nodetest.Embedded(t)
	d := &demo{ctx: t.Context(), client: c, report: &Report{}} // /demo does not exist
	acked, err := d.write(&atomic.Bool{})
	if err == nil || len(acked) != 0 {
		t.Errorf("%d writes, %v", len(acked), err)
	}
}
