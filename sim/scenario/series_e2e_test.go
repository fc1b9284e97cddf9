//go:build e2e

package scenario

import (
	"testing"
	"time"

	"github.com/forebay/forebay/sim/scenario/measure"
	"github.com/forebay/forebay/sim/scenario/spec"
)

// TestAllScenariosRun checks that a scaled-down version of every built-in scenario has no
// violations and performs each of its operations.
func TestAllScenariosRun(t *testing.T) {
	for _, name := range spec.Names() {
		t.Run(name, func(t *testing.T) {
			s, err := spec.Load(name)
			if err != nil {
				t.Fatal(err)
			}

			s.Workers = min(s.Workers, 4)
			s.Clients = 8
			s.Files = min(s.Files, 100)
			s.Blocks = min(s.Blocks, 1000)
			s.Duration = 16 * time.Second
			s.Hot.Files, s.Tables.Size = min(s.Hot.Files, 20), min(s.Tables.Size, 3<<20)
			s.Tables.Count = min(s.Tables.Count, 100)

			for i := range s.Faults {
				s.Faults[i].At, s.Faults[i].For = time.Duration(6+5*i)*time.Second, 3*time.Second
			}

			// Keep only the first job. The others depend on it and would start after the shortened
			// run has ended.
			s.Jobs = s.Jobs[:min(len(s.Jobs), 1)]
			s.Rate = min(4, 1000*s.Rate) // The top-level rate must stay 0 in a scenario with groups.
			for i := range s.Groups {
				s.Groups[i].Rate, s.Groups[i].From = 4, 0
			}

			if s.Name == "brownout" { // Its clients spend the outage waiting.
				s.Duration += 10 * time.Second
			}

			r := mustRunInTurn(t, s)
			few := 200
			if s.Name == "trace-replay" {
				few = 16 // the length of the example trace
			}
			if r.ViolationCount > 0 || r.Operations() < few || r.Faults < len(s.Faults) || len(r.Impacts) != r.Faults {
				t.Errorf("%d operations, %d faults, violations %q", r.Operations(), r.Faults, r.Violations)
			}

			for _, g := range s.ClientGroups() {
				for name := range g.Mix {
					if k := r.Kinds[name]; k == nil || k.Count == k.Failed {
						t.Errorf("no %s succeeded", name)
					}
				}
			}
		})
	}
}

// TestUnderStoreFaults checks that an outage fails uncached reads while it lasts, that a brownout
// increases latency, and that the under store's counters reflect the outage.
func TestUnderStoreFaults(t *testing.T) {
	const base = `
workers: 3
clients: 10
duration: 30s
rate: 5
files: 5000
fileSize: 1KiB
tables: {count: 3, size: 3MiB}
store: {model: object, requestRate: 5000}
mix: {read: 20, scan: 1}
config: {client.prefetch: false}
`

	calm := mustRun(t, parsed(t, base), 1)
	slow := mustRun(t, parsed(t, base+"faults: [{at: 3s, kind: brownout, for: 27s, slow: 10}]\n"), 1)
	down := mustRun(t, parsed(t, base+"faults: [{at: 10s, kind: outage, for: 5s}]\n"), 1)
	if c, s := calm.Kinds["read"].Median, slow.Kinds["read"].Median; s < 3*c || c < 10*time.Millisecond {
		t.Errorf("a read takes %v, and %v with a store that is 10 times slower", c, s)
	}
	if calm.Totals.StoreFailed > 10 || calm.Kinds["scan"].Count == 0 || calm.Totals.Misses == 0 ||
		calm.Totals.Hits == 0 {
		t.Errorf("without faults: %+v, scans %+v", calm.Totals, calm.Kinds["scan"])
	}

	f := down.Impacts[0]
	if f.Failed != 0 || f.Worst < 3*time.Second || f.Worst > 10*time.Second || f.Serving != 0 || f.Complete != 0 {
		t.Errorf("an outage of 5 s: %+v", f)
	}

	refused, at := uint64(0), 0
	for i, one := range down.Series.Samples {
		if one.StoreFailed > refused {
			refused, at = one.StoreFailed, i
		}
	}

	if at < 10 || at > 15 || down.Totals.StoreFailed < refused || refused == 0 {
		t.Errorf("the peak of %d failed requests was in second %d", refused, at)
	}

	for _, r := range []*measure.Report{calm, slow, down} {
		if r.ViolationCount > 0 {
			t.Errorf("violations %q", r.Violations)
		}
	}
}
