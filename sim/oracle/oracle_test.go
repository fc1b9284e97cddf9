package oracle

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// newLog returns a Log with a fixed clock, and a counter of its calls to Mix.
func newLog() (b *Log, mixed *int) {
	mixed = new(int)
	return &Log{Now: func() time.Duration { return 7 * time.Second }, Mix: func(string) { *mixed++ }}, mixed
}

// expect checks that the log has exactly one violation for each text, in order, and resets it.
func expect(t *testing.T, b *Log, when string, texts ...string) {
	t.Helper()
	if b.Count != len(texts) {
		t.Errorf("%s: %d violations %v, want %q", when, b.Count, b.Recorded, texts)
	}
	for i, text := range texts {
		if i < len(b.Recorded) && !strings.Contains(b.Recorded[i].String(), text) {
			t.Errorf("%s: %q, want %q", when, b.Recorded[i], text)
		}
	}
	b.Count, b.Recorded = 0, nil
}

func failed(kind dfs.Kind) error { return dfs.Errorf(kind, "test", "/x", "injected error") }

// TestLog checks that all violations are counted and passed to Log.Mix, and that the first twenty
// are stored.
func TestLog(t *testing.T) {
	b, mixed := newLog()
	callbacks := 0
	b.OnViolation = func(Violation) { callbacks++ }
	for i := range 50 {
		b.Report("test", "number %d", i)
	}
	if b.Count != 50 || *mixed != 50 || callbacks != 50 || len(b.Recorded) != maxRecorded ||
		b.Recorded[19].String() != "at 7s: test: number 19" {
		t.Errorf("%d counted, %d in the history, %d callbacks, recorded %v", b.Count, *mixed, callbacks, b.Recorded)
	}
}

// TestContents checks that a read passes only if it has the bytes of the right write, offset and
// length.
func TestContents(t *testing.T) {
	b, _ := newLog()
	c := Content{Name: "/a/b", Write: 3, Size: 3000}
	whole := c.Bytes()
	if int64(len(whole)) != c.Size || c.ID() == (Content{Name: "/a/b", Write: 4}).ID() ||
		c.ID() == (Content{Name: "/a/c", Write: 3}).ID() {
		t.Fatal("two writes have the same content")
	}

	damaged := slices.Clone(whole)
	damaged[2047] ^= 1
	for _, tt := range []struct {
		when         string
		got          []byte
		offset, want int64
		at           int64
	}{
		{"all", whole, 0, 3000, -1},
		{"a part", whole[5:17], 5, 12, -1},
		{"a part up to the end", whole[2990:], 2990, 50, -1},
		{"empty read past the end", nil, 3000, 10, -1},
		{"a wrong bit", damaged, 0, 3000, 2047},
		{"too short", whole[:2999], 0, 3000, 2999},
		{"too long", append(slices.Clone(whole), 0), 0, 3001, 3000},
		{"wrong offset", whole[6:18], 5, 12, 5},
		{"an older write", Content{Name: "/a/b", Write: 2, Size: 3000}.Bytes(), 0, 3000, 0},
	} {
		if at := c.FirstMismatch(tt.got, tt.offset, tt.want); (at < 0) != (tt.at < 0) || (tt.at == 2999 && at != 2999) {
			t.Errorf("%s: differs at %d, want %d", tt.when, at, tt.at)
		}

		right := Contents{b}.CheckRead(4, "/now/here", c, tt.got, tt.offset, tt.want)
		if right != (tt.at < 0) {
			t.Errorf("%s: right %v", tt.when, right)
		}

		if right {
			expect(t, b, tt.when)
		} else {
			expect(t, b, tt.when, "contents: client 4: /now/here has wrong bytes")
		}
	}
}

// TestExactlyOnce checks that errors that imply a second execution are violations, and that other
// errors are not.
func TestExactlyOnce(t *testing.T) {
	b, _ := newLog()
	for _, k := range []dfs.Kind{
		dfs.NotFound, dfs.AlreadyExists, dfs.Stale, dfs.NotEmpty, dfs.IsDirectory, dfs.NotDirectory,
	} {
		ExactlyOnce{b}.Check(1, "rename", "/f", failed(k))
		expect(t, b, k.String(), "exactly-once: client 1: rename of /f")
	}

	for _, err := range []error{
		nil, failed(dfs.DeadlineExceeded), failed(dfs.Unavailable), failed(dfs.SessionExpired), failed(dfs.NoSpace),
		errors.New("other"),
	} {
		ExactlyOnce{b}.Check(1, "rename", "/f", err)
		expect(t, b, fmt.Sprint(err))
	}
}

// TestRegisters checks that a read must return the latest value observed before it started, or a
// newer one, and that the value of a failed write is always accepted.
func TestRegisters(t *testing.T) {
	b, _ := newLog()
	o := NewRegisters(b, 2)
	write := func(err error) uint64 {
		n, ok := o.BeginWrite(0)
		if _, again := o.BeginWrite(0); again || !ok {
			t.Fatalf("want exactly one write in progress; the first started: %v", ok)
		}
		o.EndWrite(0, 3, n, err)
		return n
	}

	early := o.BeginRead(0, 9)
	o.EndReadNotFound(o.BeginRead(0, 9), nil)
	if n := write(nil) + write(nil); n != 3 {
		t.Fatalf("the first two values sum to %d, want 3", n)
	}

	o.EndRead(early, []byte("1")) // The stale value is valid, because this read started before both writes.
	expect(t, b, "before and during")
	o.EndRead(o.BeginRead(0, 9), []byte("1"))
	expect(t, b, "stale", "client 9: register 0 returned 1")
	o.EndRead(o.BeginRead(0, 9), []byte("3"))
	expect(t, b, "never written", "contains 3, but the last value written is 2")
	o = NewRegisters(b, 2)
	write(nil)
	o.EndRead(o.BeginRead(0, 9), []byte("one"))
	expect(t, b, "no number", `contains "one"`)
	o.EndReadNotFound(o.BeginRead(0, 9), failed(dfs.NotFound))
	expect(t, b, "gone", "register 0 is missing")
	open := write(failed(dfs.DeadlineExceeded))
	write(nil)
	o.EndRead(o.BeginRead(0, 9), fmt.Append(nil, open)) // the failed write took effect late
	expect(t, b, "value of a failed write")
	o.EndRead(o.BeginRead(0, 9), []byte("1"))
	expect(t, b, "older than the failed write", "returned 1")
	if n, _ := o.BeginWrite(0); n != 4 {
		t.Fatal("want value 4")
	}

	o.EndRead(o.BeginRead(0, 8), []byte("4")) // A read may see a write that is still in progress.
	o.EndRead(o.BeginRead(0, 9), []byte("3"))
	expect(t, b, "a later read returns an older value", "client 8 saw it")

	for range maxIndeterminate {
		o.EndWrite(0, 3, 4, failed(dfs.Unavailable))
	}

	if _, ok := o.BeginWrite(0); ok {
		t.Error("a register with many failed writes is still writable")
	}
	if o.InContent(0) || !o.InContent(1) || o.Path(1) != "/boards/b1" || o.Len() != 2 {
		t.Error("want one attribute register and one content register")
	}
}

// TestVersions checks the lower and upper bounds on a file's version.
func TestVersions(t *testing.T) {
	b, _ := newLog()
	c := WriteCount{Started: 2, Acknowledged: 1}
	for _, tt := range []struct {
		version, acknowledged, begun uint64
		right                        bool
	}{{5, 0, 0, true}, {5, 0, 0, true}, {6, 0, 0, false}, {4, 0, 0, false}, {6, 1, 2, true}, {7, 1, 2, true},
		{5, 1, 2, false}, {8, 1, 2, false}} {
		if c.First != 0 {
			c.Acknowledged, c.Started = tt.acknowledged, tt.begun
		}
		Versions{b}.Check(1, "/f", &c, tt.version)
		if tt.right {
			expect(t, b, fmt.Sprint(tt))
		} else {
			expect(t, b, fmt.Sprint(tt), "versions: client 1: /f has version")
		}
	}
}

// TestExclusiveCreates checks that the oracle reports two successful creates of one file, a file
// with the content of a create that failed, and AlreadyExists when no other create had started.
func TestExclusiveCreates(t *testing.T) {
	b, _ := newLog()
	o := NewExclusiveCreates(b)
	const p = dfs.Path("/races/1")
	if o.Winner(p) != 0 {
		t.Error("a file that was never created has a winner")
	}

	o.Begin(p)
	o.End(p, 1, failed(dfs.AlreadyExists))
	expect(t, b, "alone", "created twice by its only writer")
	o.Begin(p)
	o.End(p, 2, nil)
	o.End(p, 1, failed(dfs.AlreadyExists))
	o.CheckRead(3, p, o.Winner(p), 2)
	o.CheckRead(3, p, 0, 1)
	expect(t, b, "one wins")
	o.CheckRead(3, p, o.Winner(p), 1)
	expect(t, b, "another's content", "has the content of client 1")
	o.CheckRead(3, p, 0, 0)
	expect(t, b, "unknown content", "has the content of client 0")
	o.End(p, 1, nil)
	expect(t, b, "a second winner", "by client 2 also succeeded")
}

// TestCapacityAndLeaks checks that values above the bound are reported and values at the bound are
// not.
func TestCapacityAndLeaks(t *testing.T) {
	b, _ := newLog()
	look := func(used int64) {
		Capacity{b}.Check("w1",
			[]*proto.TierInfo{{Name: "MEM", CapacityBytes: 5}, {Name: "SSD", CapacityBytes: 10, UsedBytes: used}})
	}
	look(10)
	look(0)
	Leaks{b}.Check("claims", 3, 3)
	expect(t, b, "within")
	look(11)
	look(-1)
	Leaks{b}.Check("claims", 4, 3)
	expect(t, b, "without", "SSD holds 11", "SSD holds -1", "leaks: 4 claims")
}

// TestLabels checks that a label is accepted only with the bytes of the same write.
func TestLabels(t *testing.T) {
	log, _ := newLog()
	o := &Labels{Log: log, Path: "/f"}
	o.RecordWrite("a", []byte("first"), nil)
	o.Check("a", []byte("first"))
	expect(t, log, "after a write")
	o.Check("", []byte("first"))
	expect(t, log, "when the label is lost", "no write of /f")

	o.RecordWrite("b", []byte("second"), failed(dfs.Unavailable))
	o.Check("a", []byte("first"))
	o.Check("b", []byte("second"))
	o.Check("", []byte("second"))
	expect(t, log, "after a failed write")
	o.Check("a", []byte("second"))
	expect(t, log, "when the old label has the new bytes", "no write of /f")

	o.RecordWrite("c", []byte("third"), nil)
	o.Check("b", []byte("second"))
	expect(t, log, "when an overwritten version returns", "no write of /f")
}
