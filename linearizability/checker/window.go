package checker

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"sort"
	"strings"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/forebay/forebay/linearizability/history"
	"github.com/forebay/forebay/linearizability/model"
)

// Window is the part of a history that shows a violation: no order of the operations up to End
// explains the results of the reads between Begin and End. Mutations before Begin are still needed
// to reproduce the violation, but reads before Begin are not.
type Window struct {
	Subject string `json:"subject"`
	Begin   int64  `json:"begin"` // nanoseconds since the start of the run
	End     int64  `json:"end"`
	// Last describes the operation whose result first makes the history non-linearizable.
	Last string `json:"last"`
	// Operations is the number of operations in the window.
	Operations int `json:"operations"`

	ops []*history.Op // operations up to End, without unneeded reads
}

// shrink minimizes a history that is not linearizable. It finds the shortest prefix that still
// fails, and then drops as many early reads as possible. Both steps can use binary search, because
// truncating a linearizable history or dropping reads from it always leaves it linearizable.
func shrink(subject string, ops []*history.Op, timeout time.Duration) *Window {
	illegal := func(ops []*history.Op, until int64) bool {
		return decide(subject, ops, until, timeout) == porcupine.Illegal
	}
	ops = slices.Clone(ops)
	slices.SortStableFunc(ops, func(a, b *history.Op) int { return int(a.Return - b.Return) })
	at := min(sort.Search(len(ops), func(i int) bool { return illegal(ops, ops[i].Return) }), len(ops)-1)
	w := &Window{Subject: subject, End: ops[at].Return, Last: ops[at].String()}
	ops = slices.DeleteFunc(ops, func(o *history.Op) bool { return o.Call > w.End })

	reads := slices.DeleteFunc(slices.Clone(ops), func(o *history.Op) bool { return !o.IsRead() })
	without := func(dropped ...*history.Op) []*history.Op {
		return slices.DeleteFunc(slices.Clone(ops), func(o *history.Op) bool { return slices.Contains(dropped, o) })
	}
	enough := sort.Search(len(reads), func(n int) bool { return !illegal(without(reads[:n+1]...), w.End) })
	ops = without(reads[:enough]...)
	reads = reads[enough:]
	for _, r := range reads[:min(len(reads), 100)] { // try dropping the remaining reads one by one
		if fewer := without(r); illegal(fewer, w.End) {
			ops = fewer
		}
	}

	w.ops, w.Begin = ops, w.End
	for _, o := range ops {
		if o.IsRead() || o == ops[len(ops)-1] {
			w.Begin = min(w.Begin, o.Call)
		}
	}

	for _, o := range ops {
		if o.Return >= w.Begin {
			w.Operations++
		}
	}
	return w
}

// maxLines limits a timeline. The last lines are kept, because they contain the violation.
const maxLines = 200

// Timeline writes the window's operations and the overlapping faults in order of start time. before
// extends the timeline backward from the start of the window.
func (w *Window) Timeline(to io.Writer, faults []*history.Fault, before time.Duration) error {
	type line struct {
		begin, end int64
		text       string
	}
	var lines []line
	from := w.Begin - int64(before)
	for _, o := range w.ops {
		if o.Return >= from {
			text := fmt.Sprintf("client %-3d %s", o.Client, o)
			if o.Error != "" {
				text += " (" + o.Error + ")"
			}
			lines = append(lines, line{o.Call, o.Return, text})
		}
	}

	for _, f := range faults {
		if f.End >= from && f.Begin <= w.End {
			lines = append(lines, line{f.Begin, f.End, "NEMESIS    " + f.String()})
		}
	}

	slices.SortStableFunc(lines, func(a, b line) int { return int(a.begin - b.begin) })
	_, err := fmt.Fprintf(to,
		"%s: no order explains the results between %s and %s s\nlast result: %s\n\n%12s %12s  event\n",
		w.Subject, seconds(w.Begin), seconds(w.End), w.Last, "from s", "to s")
	if cut := len(lines) - maxLines; cut > 0 {
		lines = lines[cut:]
		fmt.Fprintf(to, "(%d earlier lines omitted)\n", cut)
	}

	for _, l := range lines {
		if _, err := fmt.Fprintf(to, "%12s %12s  %s\n", seconds(l.begin), seconds(l.end), l.text); err != nil {
			return err
		}
	}
	return err
}

// seconds formats a time with microsecond precision, which is enough to order operations on
// loopback.
func seconds(ns int64) string { return fmt.Sprintf("%.6f", time.Duration(ns).Seconds()) }

// Visualize writes Porcupine's HTML visualization of the longest partial linearizations, with an
// extra row for the faults of each cluster.
func (w *Window) Visualize(to io.Writer, faults []*history.Fault, timeout time.Duration) error {
	m := model.Of(w.Subject)
	_, info := porcupine.CheckOperationsVerbose(m, numberRows(model.Operations(w.ops, w.End)), timeout)
	first := slices.MinFunc(w.ops, func(a, b *history.Op) int { return cmp.Compare(a.Call, b.Call) })

	var notes []porcupine.Annotation
	for _, f := range faults {
		if f.End >= first.Call && f.Begin <= w.End {
			tag := "nemesis"
			if cluster, _, ok := strings.Cut(f.Node, "/"); ok {
				tag += " " + cluster
			}

			notes = append(notes,
				porcupine.Annotation{
					Tag: tag, Start: f.Begin, End: min(f.End, w.End), Description: f.String(),
					BackgroundColor: "#fdd",
				})
		}
	}

	info.AddAnnotations(notes)
	return porcupine.Visualize(m, info, to)
}

// numberRows gives the clients of ops consecutive IDs, in place. The visualization has a row for
// every number up to the greatest ID.
func numberRows(ops []porcupine.Operation) []porcupine.Operation {
	var ids []int
	for _, o := range ops {
		ids = append(ids, o.ClientId)
	}
	slices.Sort(ids)
	ids = slices.Compact(ids)

	for i := range ops {
		ops[i].ClientId = slices.Index(ids, ops[i].ClientId)
	}
	return ops
}
