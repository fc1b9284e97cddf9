package oracle

import (
	"slices"
	"testing"
	"time"
)

// tickingLog returns a log whose clock advances on each reading.
func tickingLog() *Log {
	now := time.Duration(0)
	return &Log{Now: func() time.Duration { now++; return now }, Mix: func(string) {}}
}

// firstOracle returns the name of the oracle that reported the first violation, or "".
func firstOracle(log *Log) string {
	if log.Count == 0 {
		return ""
	}
	return log.Recorded[0].Oracle
}

// TestWholeValues checks which values a descriptor may read.
func TestWholeValues(t *testing.T) {
	const late = time.Hour
	for _, c := range []struct {
		got    string
		opened time.Duration
		want   string
	}{
		{"second", late, ""},
		{"outside", late, ""},
		{"failed", late, ""},
		{"to", late, ""},
		{"first", 0, ""},
		{"first", late, "close-to-open"},
		{"sec", late, "whole-version"},
		{"second\x00", late, "whole-version"},
		{"firond", 0, "whole-version"},
	} {
		o := WholeValues{Log: tickingLog()}
		o.Begin([]byte("failed"))
		o.Begin([]byte("torn")).Torn([]byte("torn"))
		o.Begin([]byte("first")).Acknowledged()
		o.Begin([]byte("second")).Acknowledged()
		o.Begin([]byte("outside")).Applied()

		o.Check("reader", c.opened, []byte(c.got))
		if got := firstOracle(o.Log); got != c.want {
			t.Errorf("%q after an open at %v: violation %q, want %q", c.got, c.opened, got, c.want)
		}
	}
}

// TestAppendLog checks each way in which a log can be wrong. The records a and b are one writer's
// and acknowledged, and c is another writer's and not acknowledged.
func TestAppendLog(t *testing.T) {
	for _, c := range []struct {
		earlier, got string
		valid        bool
	}{
		{"", "ab", true}, {"ac", "acb", true}, {"abc", "ab", true},
		{"", "ac", false}, {"", "ba", false}, {"", "abb", false}, {"", "ab0", false}, {"ac", "abc", false},
	} {
		o := AppendLog{Log: tickingLog()}
		one, other := o.NewAppender(), o.NewAppender()
		records := map[rune][]byte{
			'a': one.Next(1), 'b': one.Next(1), 'c': other.Next(1), '0': make([]byte, RecordBytes),
		}

		one.Acknowledge()
		file := func(names string) (data []byte) {
			for _, name := range names {
				data = slices.Concat(data, records[name])
			}
			return data
		}

		o.CheckPrefix("reader", file(c.earlier))
		o.CheckPrefix("reader", file(c.got))
		o.CheckComplete("reader", file(c.got), o.Acknowledged())
		if valid := o.Log.Count == 0; valid != c.valid {
			t.Errorf("%q after %q: violations %v", c.got, c.earlier, o.Log.Recorded)
		}
	}
}

// TestLockedCounter checks that lost increments are found, and that failed ones may leave gaps.
func TestLockedCounter(t *testing.T) {
	for name, c := range map[string]struct {
		then  func(o *LockedCounter)
		valid bool
	}{
		"gap":             {func(o *LockedCounter) { o.Incremented("p", 3, 5) }, true},
		"late reply":      {func(o *LockedCounter) { o.Incremented("p", 0, 2) }, true},
		"stale read":      {func(o *LockedCounter) { o.Incremented("p", 3, 2) }, false},
		"two holders":     {func(o *LockedCounter) { o.Incremented("p", 0, 3) }, false},
		"kept":            {func(o *LockedCounter) { o.CheckFinal(3) }, true},
		"lost in the end": {func(o *LockedCounter) { o.CheckFinal(2) }, false},
	} {
		o := &LockedCounter{Log: tickingLog()}
		o.Incremented("p", 0, 3)
		c.then(o)
		if valid := o.Log.Count == 0; valid != c.valid {
			t.Errorf("%s: violations %v", name, o.Log.Recorded)
		}
	}
}
