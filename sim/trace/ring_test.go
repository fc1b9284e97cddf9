package trace

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// TestRecorderAgainstList checks, against a plain list, that the recorder keeps the most recently
// finished events and all open ones.
func TestRecorderAgainstList(t *testing.T) {
	for seed := range uint64(50) {
		rng := rand.New(rand.NewPCG(seed, 7))
		keep := 1 + rng.IntN(20)
		r := New(keep, Filter{})

		type open struct {
			s    *Span
			what string
			node string
		}

		var under []open
		var ended []string
		now := time.Duration(0)
		name := func(i int) string {
			return string(rune('a'+i%26)) + string(rune('0'+i/26%10)) + string(rune('0'+i/260))
		}

		end := func(i int, outcome string) {
			under[i].s.End(now, outcome)
			if rng.IntN(4) == 0 {
				under[i].s.End(now+time.Hour, "twice") // the second End is ignored
			}
			ended = append(ended, under[i].what)
			under = slices.Delete(under, i, i+1)
		}

		for i := range 100 {
			now += time.Duration(rng.IntN(3)) * time.Second
			node := name(rng.IntN(3))
			switch k := rng.IntN(10); {
			case k < 4:
				under = append(under,
					open{r.Begin(Event{At: now, Kind: Operation, Node: node, What: name(i)}), name(i), node})
			case k < 6:
				r.Instant(Event{At: now, Kind: Log, Node: node, What: name(i)})
				ended = append(ended, name(i))
			case k < 9 && len(under) > 0:
				end(rng.IntN(len(under)), "")
			case k == 9:
				r.endNodeSpans(node, now)
				for j := 0; j < len(under); {
					if under[j].node != node {
						j++
						continue
					}
					ended = append(ended, under[j].what)
					under = slices.Delete(under, j, j+1)
				}
			}
		}

		want := slices.Clone(ended[max(len(ended)-keep, 0):])
		for _, o := range under {
			want = append(want, o.what)
		}

		record := r.Record(now)
		var got []string
		for i, e := range record.Events {
			if (i > 0 && e.At < record.Events[i-1].At) || e.Outcome == "twice" ||
				e.Open != slices.ContainsFunc(under, func(o open) bool { return o.what == e.What }) {
				t.Fatalf("seed %d: event %d is %+v", seed, i, e)
			}
			got = append(got, e.What)
		}

		slices.Sort(got)
		slices.Sort(want)
		if !slices.Equal(got, want) || record.Dropped != max(len(ended)-keep, 0) {
			t.Fatalf("seed %d, %d kept: %v with %d dropped, want %v with %d",
				seed, keep, got, record.Dropped, want, max(len(ended)-keep, 0))
		}
	}
}
