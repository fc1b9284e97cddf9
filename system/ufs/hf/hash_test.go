package hf

import (
	"io"
	"testing"
)

func TestCheckContent(t *testing.T) {
	// These come from sha256sum and git hash-object.
	for kind, fingerprint := range map[string]string{
		"LFS":     "2cf24dba5fb0a30e26e83b2ac5b9e29e1b161e5c1fa7425e73043362938b9824",
		"blob":    "b6fc4c620b67d95f953a5c1c1230aaab5db5a1b0",
		"pointer": "d1ca116d6733584c13cb8bb50b21d5b5b81ee28f",
	} {
		for content, want := range map[string]bool{"hello": true, "hellO": false} {
			check := new(store).CheckContent(fingerprint, 5)
			_, _ = io.WriteString(check, content)
			if got := check.Matches(); got != want {
				t.Errorf("the %s hash matches %q: %v, want %v", kind, content, got, want)
			}
		}
	}
}
