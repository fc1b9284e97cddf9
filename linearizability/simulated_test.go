package linearizability

import (
	"bytes"
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/linearizability/history"
	"github.com/forebay/forebay/linearizability/nemesis"
	"github.com/forebay/forebay/linearizability/verdict"
)

// small is a simulation of a tree and a key, with a client of each habit on both.
func small(seed uint64, d time.Duration) Config {
	return Config{Masters: 3, Groups: 2, Clients: 4, Pause: 15 * time.Millisecond, Seed: seed, Duration: d}
}

// simulated gives a history as its file and as it is read.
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

// TestSimulated: a simulated cluster is linearizable under every fault that it has, and clients feel them.
func TestSimulated(t *testing.T) {
	_, h := simulated(t, small(1, 22*time.Second))
	r := verdict.Check(h, verdict.Config{})
	if r.Verdict != verdict.Linearizable || !r.Simulated || r.Trees.OK < 300 || r.Keys.OK < 300 || r.Operations.Unknown < 30 {
		t.Errorf("%+v", r)
	}
	for _, fault := range simulatedFaults {
		if r.Faults[fault] == 0 {
			t.Errorf("no %s among %v", fault, r.Faults)
		}
	}
}

// TestSimulationRepeats: a violation that a seed has shown once, it shows again.
func TestSimulationRepeats(t *testing.T) {
	one, _ := simulated(t, small(2, 4*time.Second))
	if again, _ := simulated(t, small(2, 4*time.Second)); one != again {
		t.Error("one seed has two histories")
	}
}

// TestSimulationEnds: a fault that only real masters have is refused, and an interrupt does not wait for the virtual end.
func TestSimulationEnds(t *testing.T) {
	cfg := small(1, time.Minute)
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

// TestPositions: in a calm cluster every change is told a position, and these give the order in which things happened, also of changes
// that share an entry.
func TestPositions(t *testing.T) {
	cfg := small(3, 1100*time.Millisecond)
	cfg.Calm, cfg.Clients, cfg.Pause = true, 64, 100*time.Millisecond // in bursts: entries are shared only while three are under way
	_, h := simulated(t, cfg)
	behind := 0
	for _, o := range h.Ops {
		if changed := !o.Reads() && o.Answer == history.OK; changed != (o.Position != 0) {
			t.Fatalf("%s has position %d", o, o.Position)
		}
		if uint16(o.Position) > 0 {
			behind++
		}
	}
	if r := verdict.Check(h, verdict.Config{Timeout: time.Millisecond}); r.Witnessed != r.Operations.Subjects || behind == 0 {
		t.Errorf("%d changes lie behind others of their entry: %+v", behind, r)
	}
}
