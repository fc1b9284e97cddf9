package merge

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/forebay/forebay/fuse/internal/staging"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
)

// TestChangesReplay checks that merging random changes into a newer version gives the same result
// as making them on that version.
func TestChangesReplay(t *testing.T) { testenv.Virtual(t, testChangesReplay) }

func testChangesReplay(t *testing.T) {
	dir := staging.New(host.NewReal(), t.TempDir(), 1<<20, nil)
	defer dir.Close()

	copyOf := func(base []byte) staging.Content {
		copy, err := dir.NewCopy(int64(len(base)))
		ok(t, err)
		return staging.Content{Copy: copy, Base: bytes.NewReader(base)}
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

		a, b := copyOf(ours), copyOf(theirs)
		ok(t, a.Fetch(int64(len(ours))))
		_, err := ch.Apply(a.Copy, b, !plain)
		got, _ := io.ReadAll(io.NewSectionReader(b, 0, 1000))
		want = append(want, tail...)
		if err != nil || string(got) != string(want) {
			t.Fatalf("seed %d: got %q, %v; want %q", seed, got, err, want)
		}
		a.Copy.Release()
		b.Copy.Release()
	}
}

func ok(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}
