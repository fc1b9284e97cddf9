package local

import "testing"

// FuzzParseIdentity checks that an accepted store ID has exactly one spelling.
func FuzzParseIdentity(f *testing.F) {
	for _, seed := range []string{"2", "2-1700000000-5", "2-0-0", "-1", "1-2", "any", "02"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if id, err := parseIdentity(text); err == nil && id != (identity{}) && id.String() != text {
			t.Errorf("%q parses as %v", text, id)
		}
	})
}
