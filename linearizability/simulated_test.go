package linearizability

import (
	"bytes"
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/linearizability/checker"
	"github.com/forebay/forebay/linearizability/history"
	"github.com/forebay/forebay/linearizability/nemesis"
)

// smallConfig returns a configuration with two groups of clients, one working on directory trees
// and one on extended attributes. Each group has one client of each behavior in package load.
func smallConfig(seed uint64, d time.Duration) Config {
	return Config{Masters: 3, Groups: 2, Clients: 4, ThinkTime: 15 * time.Millisecond, Seed: seed, Duration: d}
}

// simulated runs Simulate and returns the history as text and in parsed form.
func simulated(t *testing.T, cfg Config) (string, *history.History) {
	t.Helper()
	var file bytes.Buffer
	if err := Simulate(t.Context(), cfg, &file); err != nil {
		t.Fatal(err)
	}

	text := file.String()
	h, err := history.Read(&file)
	if err != nil {
		t.Fatal(err)
	}
	return text, h
}

// TestSimulated checks that a simulated cluster is linearizable under every supported fault, and
// that the faults affect the clients.
func TestSimulated(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}

	_, h := simulated(t, smallConfig(1, 22*time.Second))
	r := checker.Check(h, checker.Config{})
	if r.Verdict != checker.Linearizable || !r.Simulated || r.Trees.OK < 300 || r.Keys.OK < 300 ||
		r.Operations.Unknown < 30 {
		t.Errorf("%+v", r)
	}

	for _, fault := range simulatedFaults {
		if r.Faults[fault].Injected == 0 {
			t.Errorf("no %s among %v", fault, r.Faults)
		}
	}
}

// TestSimulationIsDeterministic checks that the same seed produces the same history.
func TestSimulationIsDeterministic(t *testing.T) {
	one, _ := simulated(t, smallConfig(2, 4*time.Second))
	if again, _ := simulated(t, smallConfig(2, 4*time.Second)); one != again {
		t.Error("the same seed produced two different histories")
	}
}

// TestSimulationErrors checks that cancellation stops a simulation early, and that unsupported
// faults are rejected.
func TestSimulationErrors(t *testing.T) {
	cfg := smallConfig(1, time.Minute)
	ended, end := context.WithCancel(t.Context())
	end()
	if err := Simulate(ended, cfg, io.Discard); !errors.Is(err, context.Canceled) {
		t.Errorf("interrupted: %v", err)
	}
	cfg.Faults = []string{nemesis.Wipe}
	if err := Simulate(ended, cfg, io.Discard); err == nil || !strings.Contains(err.Error(), "kill,pause") {
		t.Errorf("a wipe: %v", err)
	}
}

// TestPositions checks that, without faults, every successful mutation reports its position in the
// journal. Ordering the mutations by position must give a valid linearization, even when several of
// them are batched into one journal entry.
func TestPositions(t *testing.T) {
	cfg := smallConfig(3, 1100*time.Millisecond)
	// Use many clients, because the master batches mutations into one journal entry only when three
	// entries are already in flight.
	cfg.NoFaults = true
	cfg.Clients = 64
	cfg.ThinkTime = 100 * time.Millisecond
	_, h := simulated(t, cfg)
	batched := 0
	for _, o := range h.Ops {
		if changed := !o.IsRead() && o.Result == history.OK; changed != (o.Position != 0) {
			t.Fatalf("%s has position %d", o, o.Position)
		}
		if uint16(o.Position) > 0 {
			batched++
		}
	}

	if r := checker.Check(h, checker.Config{Timeout: time.Millisecond}); r.Witnessed != r.Operations.Subjects ||
		batched == 0 {
		t.Errorf("%d mutations are not the first in their entry: %+v", batched, r)
	}
}
