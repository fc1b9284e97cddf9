package world

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// shuffleTrees randomly creates, links, renames, removes and syncs files and directories. It
// ignores errors.
func shuffleTrees(fs vfs.FS, rng *rand.Rand) {
	top := func() string { return []string{"d", "e", "f"}[rng.IntN(3)] }
	sub := func() string { return top() + []string{"/s", "/t"}[rng.IntN(2)] }
	dir := func() string { return []string{"", top(), sub()}[rng.IntN(3)] }
	name := func() string { return fs.PathJoin(dir(), []string{"a", "b"}[rng.IntN(2)]) }
	for i := range 40 {
		switch rng.IntN(11) {
		case 0, 1:
			_ = fs.MkdirAll(sub(), 0o755)
		case 2:
			_ = fs.Rename(top(), top())
		case 3:
			_ = fs.Rename(sub(), sub())
		case 4:
			_ = fs.Rename(name(), name())
		case 5:
			_ = fs.Link(name(), name())
		case 6:
			_ = fs.RemoveAll(sub())
		case 7, 8:
			if f, err := fs.Create(name(), vfs.WriteCategoryUnspecified); err == nil {
				_, _ = fmt.Fprint(f, i)
				_ = f.Sync()
			}
		default:
			if d, err := fs.OpenDir(dir()); err == nil {
				_ = d.Sync()
			}
		}
	}
}

// TestCrashResultIsDurable checks that whatever survives one crash also survives the next, even
// after directory renames.
func TestCrashResultIsDurable(t *testing.T) {
	for seed := range uint64(200) {
		w, rng := New(seed), rand.New(rand.NewPCG(seed, 8))
		n := w.NewNode("n", NodeConfig{})
		crashed := func() []string {
			n.Crash()
			n.Restart()
			return walk(n.FS(), "")
		}

		for incarnation := range 3 {
			shuffleTrees(n.FS(), rng)
			if first, second := crashed(), crashed(); !slices.Equal(first, second) {
				t.Fatalf("seed %d, incarnation %d: one crash left\n%v, the next\n%v", seed, incarnation, first, second)
			}
		}
		w.Close()
	}
}
