package saved

import (
	"bytes"
	"strings"
	"testing"
)

// FuzzSaved checks that a saved run survives a round trip with arbitrary text. Failure messages
// come from production code and may contain any characters.
func FuzzSaved(f *testing.F) {
	f.Add("name", "it failed: \"x\"", "", "masters: 1\n", uint64(1))
	f.Add("# name", "two\nlines\n", "- a\n- b", "# a comment first\nworkers: 2\n", uint64(0))
	f.Add("", "\t tab and trailing space \n\n\n", ": colon", "\n\nclients: 1", uint64(1<<63))
	f.Add("'", "\\ %d {a: b} [c] & * ! | > ' \" % @ `", "null", "", uint64(7))
	f.Add("~", "\u0085\u2028\ufeff", "0x1f", "a\r\nb", uint64(7))

	f.Fuzz(func(t *testing.T, name, failure, note, scenario string, seed uint64) {
		want := Run{
			Format: Format, Version: "v", Name: name, Seed: seed, Failure: failure, Note: note, Scenario: scenario,
		}

		for _, s := range []string{name, failure, note} {
			if s != strings.ToValidUTF8(s, "") || strings.ContainsFunc(s, func(r rune) bool {
				return (r < ' ' && r != '\n' && r != '\t') || r == 0x7f
			}) {
				t.Skip("names and errors are text")
			}
		}

		var b bytes.Buffer
		if err := want.Write(&b); err != nil {
			t.Fatal(err)
		}

		got, err := read(&b)
		if err != nil || got != want {
			t.Fatalf("%v\n got %#v\nwant %#v", err, got, want)
		}
	})
}
