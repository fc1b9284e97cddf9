package content

import (
	"testing"

	"github.com/forebay/forebay/fuse/internal/recovery"
)

// TestFencedChangesStayFenced checks that invalid state transitions panic. In particular, changes
// made under a lost lock can never become flushable again.
func TestFencedChangesStayFenced(t *testing.T) {
	for name, change := range map[string]func(){
		"fenced to dirty":    func() { new(Fenced).set(Dirty) },
		"fenced to suspect":  func() { new(Fenced).set(Suspect) },
		"remote to dirty":    func() { new(Remote).set(Dirty) },
		"revoked to adopted": func() { new(Revoked).set(Adopted) },
	} {
		func() {
			defer func() {
				if recover() == nil {
					t.Errorf("%s: the transition was allowed", name)
				}
			}()
			change()
		}()
	}
}

// FuzzRecord checks that decoding a recovery record never panics.
func FuzzRecord(f *testing.F) {
	f.Add([]byte{})
	f.Add([]byte("\x02\x05\x01\x00\x00\x00\x00\x00\x01\x01\x01f\x00"))
	f.Add([]byte("\x01\x01\x01\x01\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01"))
	f.Fuzz(func(_ *testing.T, data []byte) {
		(&record{file: &File{}}).code(recovery.NewDecoder(data))
		(&Handle{}).Code(recovery.NewDecoder(data))
	})
}
