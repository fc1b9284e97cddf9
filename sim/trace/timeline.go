package trace

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"
)

// Text describes the event, without its time, node and outcome.
func (e *Event) Text() string {
	switch e.Kind {
	case Call:
		return "-> " + e.Peer + "  " + e.What
	case Serve:
		return "<- " + e.Peer + "  " + e.What
	case Fault:
		return "FAULT " + e.What
	case Violation:
		return "VIOLATION " + e.What
	case Log:
		return "log: " + e.What
	}
	return e.What
}

// longSpan is the minimum duration of a span whose end gets its own line.
const longSpan = 100 * time.Millisecond

// line is the start or the end of an event in a timeline. seq orders lines with the same virtual
// time.
type line struct {
	at    time.Duration
	seq   uint64
	event int
	ends  bool
}

// Timeline writes a record as a chronological table of time, node, duration and description. The
// server side of an RPC appears in parentheses on the client's line, if both were recorded.
func Timeline(w io.Writer, r Record) error {
	width := len("node")
	for i := range r.Events {
		width = max(width, len(r.Events[i].Node))
	}

	b := bufio.NewWriter(w)
	if r.Dropped > 0 {
		fmt.Fprintf(b, "# %d earlier events were dropped: narrow the filter or raise --max-events to see them\n",
			r.Dropped)
	}

	fmt.Fprintf(b, "%14s  %-*s  %9s  what\n", "seconds", width, "node", "took")
	serverSpans := served(r.Events)
	for _, l := range lines(r.Events, serverSpans) {
		e := &r.Events[l.event]
		server := ""
		if s, ok := serverSpans[e.Flow]; ok && e.Kind == Call {
			server = " (server " + brief(r.Events[s].Took) + ")"
		}
		took, text := l.text(e, server)
		fmt.Fprintf(b, "%14.6f  %-*s  %9s  %s\n", l.at.Seconds(), width, e.Node, took, oneLine(text))
	}
	return b.Flush()
}

// text returns the last two columns of a line. The outcome of a long span appears only on its end
// line.
func (l line) text(e *Event, server string) (took, text string) {
	outcome := e.Outcome
	if outcome != "" {
		outcome = ": " + outcome
	}

	switch {
	case l.ends && e.Kind == Fault && outcome == "":
		return brief(e.Took), "... " + e.Text() + " ends"
	case l.ends:
		return brief(e.Took), "... " + e.Text() + cmp.Or(outcome, ": ok") + server
	case e.long():
		return "", e.Text()
	case e.Span && !e.Open:
		return brief(e.Took), e.Text() + outcome + server
	}
	return "", e.Text() + outcome
}

// long reports whether a span's end gets its own line.
func (e *Event) long() bool { return e.Span && !e.Open && e.Took >= longSpan }

// served finds the RPCs for which both the client and the server span were recorded. It maps the
// Event.Flow ID of each to the index of the server span.
func served(all []Event) map[uint64]int {
	calls, out := map[uint64]bool{}, map[uint64]int{}
	for i := range all {
		if all[i].Kind == Call && all[i].Flow != 0 {
			calls[all[i].Flow] = true
		}
	}

	for i := range all {
		if all[i].Kind == Serve && calls[all[i].Flow] {
			out[all[i].Flow] = i
		}
	}
	return out
}

// lines returns the sorted lines of a timeline. It omits server spans that appear on their client's
// line.
func lines(all []Event, serverSpans map[uint64]int) (out []line) {
	for i := range all {
		e := &all[i]
		if at, ok := serverSpans[e.Flow]; ok && e.Kind == Serve && at == i {
			continue
		}
		out = append(out, line{at: e.At, seq: e.seq, event: i})
		if e.long() {
			out = append(out, line{at: e.End(), seq: e.ended, event: i, ends: true})
		}
	}

	slices.SortFunc(out, func(a, b line) int { return cmp.Or(cmp.Compare(a.at, b.at), cmp.Compare(a.seq, b.seq)) })
	return out
}

// brief formats a duration with three or four significant digits.
func brief(d time.Duration) string {
	switch {
	case d >= 10*time.Second:
		return d.Round(100 * time.Millisecond).String()
	case d >= time.Second:
		return d.Round(10 * time.Millisecond).String()
	case d >= time.Millisecond:
		return d.Round(10 * time.Microsecond).String()
	}
	return d.Round(100 * time.Nanosecond).String()
}

// oneLine replaces the line breaks in text.
func oneLine(text string) string { return strings.ReplaceAll(text, "\n", " | ") }
