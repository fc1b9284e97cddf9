package merge

import (
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/dfs"
)

// TestChangesReplay checks that merging random changes into a newer version gives the same result
// as making them on that version.
func TestChangesReplay(t *testing.T) {
	dir := t.TempDir()
	file := func(name string, content []byte) Image {
		path := filepath.Join(dir, name)
		ok(t, os.WriteFile(path, content, 0o600))
		f, err := os.OpenFile(path, os.O_RDWR, 0)
		ok(t, err)
		return Image{f, int64(len(content))}
	}

	resize := func(b []byte, n int) []byte { return append(b, make([]byte, max(n-len(b), 0))...)[:n] }
	for seed := range uint64(500) {
		rng := rand.New(rand.NewPCG(seed, 1))
		ours, theirs := []byte(strings.Repeat(".", 1+rng.IntN(20))), []byte(strings.Repeat("t", rng.IntN(30)))
		want := slices.Clone(theirs)
		ch := New(&dfs.FileStatus{Length: int64(len(ours))})
		plain := true
		var tail []byte
		for step := range rng.IntN(60) {
			text := []byte(strings.Repeat(string(rune('A'+step%26)), 1+rng.IntN(2)))
			switch at := rng.IntN(len(ours) - len(tail) + 3); {
			case rng.IntN(8) == 0:
				ch.Appended(int64(len(ours)))
				ours, tail = append(ours, text...), append(tail, text...)
			case tail == nil || at+len(text) <= len(ours)-len(tail):
				ch.Wrote(int64(at), int64(at+len(text)))
				ours, want = resize(ours, max(len(ours), at+len(text))), resize(want, max(len(want), at+len(text)))
				copy(ours[at:], text)
				copy(want[at:], text)
			}
		}

		if rng.IntN(5) == 0 {
			ch.Truncated(0)
			ours = nil
			want = nil
			tail = nil
			plain = false
		}

		a, b := file("ours", ours), file("theirs", theirs)
		length, _, err := ch.Apply(a, b, !plain)
		got, _ := os.ReadFile(b.File.Name())
		want = append(want, tail...)
		if err != nil || string(got) != string(want) || length != int64(len(want)) {
			t.Fatalf("seed %d: got %q of length %d, %v; want %q", seed, got, length, err, want)
		}
		ok(t, a.File.Close(), b.File.Close())
	}
}

func ok(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}
