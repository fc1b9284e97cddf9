package trace

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"
)

// Filter selects events. The zero value selects all.
type Filter struct {
	From, To time.Duration  // events that overlap this interval; a To of 0 means no limit
	Nodes    []string       // events on these nodes and RPCs to or from them; faults and violations always pass
	Match    *regexp.Regexp // if not nil, must match the event's text and outcome
}

// ParseFilter builds a filter from command-line values and reports all errors at once. nodes is a
// comma-separated list and match is a regular expression; both may be empty.
func ParseFilter(from, to time.Duration, nodes, match string) (f Filter, err error) {
	f.From, f.To = from, to
	if from < 0 || to < 0 || (to > 0 && to < from) {
		err = fmt.Errorf(
			"from %v to %v is not a valid interval: want nonnegative times, with the end after the start", from, to)
	}

	for node := range strings.SplitSeq(nodes, ",") {
		node = strings.TrimSpace(node)
		if node != "" {
			f.Nodes = append(f.Nodes, node)
		}
	}

	if match != "" {
		var bad error
		f.Match, bad = regexp.Compile(match)
		if bad != nil {
			err = errors.Join(err, fmt.Errorf("%q is not a regular expression: %w", match, bad))
		}
	}
	return f, err
}

// passes reports whether a finished event matches the filter.
func (f *Filter) passes(e *Event) bool {
	if e.End() < f.From || (f.To > 0 && e.At > f.To) {
		return false
	}
	return f.atNode(e) && (f.Match == nil || f.Match.MatchString(e.Text()+": "+e.Outcome))
}

// atNode reports whether an event matches Nodes. Events of RunNode always do.
func (f *Filter) atNode(e *Event) bool {
	if len(f.Nodes) == 0 || e.Node == RunNode {
		return true
	}
	for _, n := range f.Nodes {
		if n == e.Node || n == e.Peer {
			return true
		}
	}
	return false
}
