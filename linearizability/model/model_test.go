package model

import (
	"fmt"
	"strings"
	"testing"

	"github.com/anishathalye/porcupine"

	"github.com/forebay/forebay/linearizability/history"
)

// script parses a history from lines of the form "call return: kind path [to] [key=value...]:
// result [found]".
func script(t *testing.T, text string) (ops []*history.Op) {
	t.Helper()
	for i, line := range strings.Split(strings.TrimSpace(text), "\n") {
		parts := strings.SplitN(strings.TrimSpace(line), ": ", 3)
		if len(parts) != 3 {
			t.Fatalf("line %q", line)
		}

		o := &history.Op{Client: i}
		if _, err := fmt.Sscan(parts[0], &o.Call, &o.Return); err != nil {
			t.Fatalf("line %q: %v", line, err)
		}

		for n, word := range strings.Fields(parts[1]) {
			name, value, option := strings.Cut(word, "=")
			switch {
			case n == 0:
				o.Kind = word
			case option && name == "only":
				o.Only = value
			case option && name == "if":
				o.Expect = value
			case option && name == "delete":
				o.Delete = value
			case option && name == "token":
				fmt.Sscan(value, &o.Token)
			case option && name == "mode":
				fmt.Sscanf(value, "%o", &o.Mode)
			case option:
				o.Path, o.Value = name, value
			case o.Path == "":
				o.Path = strings.TrimPrefix(word, "/")
			default:
				o.To = word
			}
		}

		o.Result, o.Found, _ = strings.Cut(parts[2], " [")
		o.Found = strings.TrimSuffix(o.Found, "]")
		ops = append(ops, o)
	}
	return ops
}

// TestVerdicts checks fixed linearizable and non-linearizable histories.
func TestVerdicts(t *testing.T) {
	for name, c := range map[string]struct {
		subject string
		legal   bool
		text    string
	}{
		"a read sees a write": {"key-1", true, `
			1 2: set v=1: ok
			3 4: get: ok [v=1]`},
		"a stale read": {"key-1", false, `
			1 2: set v=1: ok
			3 4: set v=2: ok
			5 6: get: ok [v=1]`},
		"reads concurrent with a write go back in time": {"key-1", false, `
			1 2: set v=1: ok
			3 9: set v=2: ok
			4 5: get: ok [v=2]
			6 7: get: ok [v=1]`},
		"an unknown write takes effect late": {"key-1", true, `
			1 2: set v=1: unknown
			3 4: get: ok []
			5 6: get: ok [v=1]`},
		"an unknown write never takes effect": {"key-1", true, `
			1 2: set v=1: unknown
			3 4: set v=2 only=new: ok
			5 6: get: ok [v=2]`},
		"an unknown write takes effect twice": {"key-1", false, `
			1 2: set v=1: unknown
			3 4: get: ok [v=1]
			5 6: unset v: ok
			7 8: get: ok [v=1]`},
		"an unknown read is ignored": {"key-1", true, `
			1 2: get: unknown
			3 4: get: ok []`},
		"a create that was applied twice": {"key-1", false, `
			1 2: set v=1 only=new: already exists`},
		"an appended value is lost": {"key-1", false, `
			1 2: set a1=1 only=new: ok
			3 4: set a2=1 only=new: ok
			5 6: get: ok [a2=1]`},
		"replace a missing attribute": {"key-1", true, `
			1 2: set v=1 only=old: not found
			3 4: unset v: not found`},
		"a tree": {"tree-1", true, `
			1 2: mkdir /a: ok
			3 4: create /a/b token=1: ok
			5 6: stat /a/b: ok [b:w644]
			7 8: complete token=1: ok
			9 10: list /a: ok [b:f644]
			11 12: remove /a only=empty: not empty
			13 14: rename /a c: ok
			15 16: stat /a/b: not found
			17 18: chmod /c/b mode=600: ok
			19 20: list /: ok [c:d755]
			21 22: list /c: ok [b:f600]
			23 24: remove /c: ok
			25 26: list /: ok []`},
		"a non-atomic rename": {"tree-1", false, `
			1 2: mkdir /a: ok
			3 9: rename /a b: ok
			4 5: list /: ok [a:d755 b:d755]`},
		"a file follows its directory while it is being written": {"tree-1", true, `
			1 2: mkdir /a: ok
			3 4: create /a/b token=5: ok
			5 6: rename /a c: ok
			7 8: complete token=5: ok
			9 10: stat /c/b: ok [b:f644]`},
		"the writer of a removed file may get any result": {"tree-1", true, `
			1 2: create /a token=5: ok
			3 4: remove /a: ok
			5 6: complete token=5: stale
			7 8: list /: ok []`},
		"a removed file comes back": {"tree-1", false, `
			1 2: create /a token=5: ok
			3 4: remove /a: ok
			5 6: complete token=5: ok
			7 8: list /: ok [a:f644]`},
		"abandon removes an open file": {"tree-1", true, `
			1 2: create /a token=5: ok
			3 4: complete token=5: unknown
			3 4: abandon token=5: unknown
			5 6: list /: ok [a:w644]
			7 8: list /: ok []`},
		"abandon does not remove a complete file": {"tree-1", false, `
			1 2: create /a token=5: ok
			3 4: complete token=5: ok
			3 4: abandon token=5: unknown
			5 6: list /: ok [a:f644]
			7 8: list /: ok []`},
		"errors": {"tree-1", true, `
			1 2: mkdir /a: ok
			3 4: create /f token=1: ok
			5 6: mkdir /a: already exists
			7 8: create /a token=2: is a directory
			9 10: mkdir /x/y: not found
			11 12: mkdir /f/y: not a directory
			13 14: stat /f/y/z: not a directory
			15 16: rename /a a/b: invalid argument
			17 18: rename /f a: is a directory
			19 20: rename /a f: not a directory
			21 22: rename /a f only=new: already exists
			23 24: rename /a x/y: not found
			25 26: rename /a a: ok
			27 28: rename /q q/r: invalid argument
			29 30: rename /q r: not found`},
		"rename replaces": {"tree-1", true, `
			1 2: mkdir /a: ok
			3 4: mkdir /a/b: ok
			5 6: mkdir /c: ok
			7 8: rename /c a: not empty
			9 10: rename /a c: ok
			11 12: stat /c/b: ok [b:d755]
			13 14: list /: ok [c:d755]`},
	} {
		ops := script(t, c.text)
		if got := porcupine.CheckOperations(Of(c.subject), Operations(ops, 1000)); got != c.legal {
			t.Errorf("%s: linearizable %v, want %v", name, got, c.legal)
		}
	}
}

// TestPrefixes checks that a prefix of a history drops later calls and treats later returns as
// Unknown.
func TestPrefixes(t *testing.T) {
	ops := script(t, `
		1 5: set v=1: ok
		2 3: get: ok [v=1]
		2 9: get: ok []
		6 7: get: ok []`)

	got := Operations(ops, 4)
	if len(got) != 2 || got[0].Input.(*history.Op).Result != history.Unknown || ops[0].Result != history.OK {
		t.Errorf("%+v", got)
	}
	if !porcupine.CheckOperations(Of("key-1"), got) || porcupine.CheckOperations(Of("key-1"), Operations(ops, 7)) {
		t.Error("want the prefix up to 4 to be linearizable, and the prefix up to 7 not")
	}
}
