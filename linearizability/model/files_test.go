package model

import (
	"strings"
	"testing"

	"github.com/anishathalye/porcupine"
)

func legalOnFiles(t *testing.T, text string) bool {
	return porcupine.CheckOperations(Of("files-mixed-1"), Operations(script(t, text), 1000))
}

// TestFiles checks pairs of histories that differ in one result, of which only one is linearizable.
func TestFiles(t *testing.T) {
	for name, c := range map[string]struct{ text, legal, illegal string }{
		"a lost append": {`
			1 2: put a=1: ok
			3 6: append a=2: ok
			4 5: append a=3: ok
			7 8: read a: ok [?]`, "1+3+2", "1+2"},
		"a repeated append": {`
			1 2: put a=1: ok
			3 4: append a=2: unknown
			7 8: read a: ok [?]`, "1+2", "1+2+2"},
		"an append that creates its file": {`
			1 2: append a=1: ?`, "not found", "ok"},
		"two winners of a compare-and-swap": {`
			1 2: put a=1: ok
			3 6: swap a=2 if=1: ok
			4 5: swap a=3 if=1: ?`, "stale", "ok"},
		"a compare-and-swap that brings back a removed file": {`
			1 2: put a=1: ok
			3 4: remove a: ok
			5 6: swap a=2 if=1: ?`, "stale", "ok"},
		"a lenient compare-and-swap that brings back a removed file": {`
			1 2: put a=1: ok
			3 4: remove a: ok
			5 6: swap a=2 if=1 ?: ok
			7 8: read a: ok [2]`, "only=same-or-absent", ""},
		"two winners of a lenient compare-and-swap": {`
			1 2: put a=1: ok
			3 6: swap a=2 if=1 only=same-or-absent: ok
			4 5: swap a=3 if=1 only=same-or-absent: ?`, "stale", "ok"},
		"a stale read": {`
			1 2: put a=1: ok
			3 4: put a=2: ok
			5 6: read a: ok [?]`, "2", "1"},
		"a file that vanishes during an overwrite": {`
			1 2: put a=1: ok
			3 6: put a=2: ok
			4 5: read a: ?`, "ok [1]", "not found"},
		"a refused write that takes effect": {`
			1 2: put a=1: ok
			3 4: put a=2: ?
			5 6: read a: ok [2]`, "unknown", "stale"},
		"an unanswered write that takes effect twice": {`
			1 2: put a=1: unknown
			3 4: read a: ok [1]
			5 6: put a=2: ok
			7 8: read a: ok [?]`, "2", "1"},
		"two winners of an exclusive create": {`
			1 4: put a=1 only=new: ok
			2 3: put a=2 only=new: ?`, "already exists", "ok"},
		"an exclusive create that loses to nothing": {`
			1 2: put a=1 only=new: ?`, "ok", "already exists"},
		"two winners of a no-replace rename": {`
			1 2: put x=1: ok
			1 2: put y=2: ok
			3 6: rename x a only=new: ok
			4 5: rename y a only=new: ?`, "already exists", "ok"},
		"two winners of a no-replace rename in a bucket": {`
			1 2: put x=1: ok
			1 2: put y=2: ok
			3 6: rename x a only=new delete=unconditional: ok
			4 5: rename y a only=new delete=unconditional: ?`, "already exists", "ok"},
		"a rename that shows both names": {`
			1 2: put a=1: ok
			3 9: rename a b ?: ok
			4 5: read b: ok [1]
			6 7: read a: ok [1]`, "delete=conditional", ""},
		"a rename that shows neither name": {`
			1 2: put a=1: ok
			3 9: rename a b delete=unconditional: ok
			4 5: read a: not found
			6 7: read b: ?`, "ok [1]", "not found"},
		"a rename that leaves its source": {`
			1 2: put a=1: ok
			3 4: rename a b delete=conditional: ?
			5 6: read b: ok [1]
			7 8: read a: ok [1]`, "unknown", "ok"},
		"a rename that deletes a newer source": {`
			1 2: put a=1: ok
			3 9: rename a b delete=?: ok
			4 5: put a=2: ok
			10 11: read b: ok [1]
			12 13: read a: not found`, "unconditional", "conditional"},
		"a rename of an absent file": {`
			1 2: rename a b delete=conditional: ?
			3 4: read b: not found`, "unknown", "ok"},
		"two winners of a removal": {`
			1 2: put a=1: ok
			3 6: remove a: ok
			4 5: remove a ?: ok`, "delete=conditional", ""},
	} {
		if !legalOnFiles(t, strings.Replace(c.text, "?", c.legal, 1)) {
			t.Errorf("%s: rejected with %q", name, c.legal)
		}
		if legalOnFiles(t, strings.Replace(c.text, "?", c.illegal, 1)) {
			t.Errorf("%s: accepted with %q", name, c.illegal)
		}
	}
}
