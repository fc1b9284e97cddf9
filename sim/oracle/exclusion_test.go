package oracle

import (
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
)

// TestMutualExclusion checks that a second lock is a violation only if it conflicts with one that
// is neither released nor lost.
func TestMutualExclusion(t *testing.T) {
	write, read := dfs.Lock{Exclusive: true, End: 9}, dfs.Lock{End: 9}
	for name, c := range map[string]struct {
		first, second  dfs.Lock
		path           dfs.Path
		lost, released bool
		reclaimed      bool
		want           int
	}{
		"two writers":       {first: write, second: write, path: "/f", want: 1},
		"reader and writer": {first: read, second: write, path: "/f", want: 1},
		"two readers":       {first: read, second: read, path: "/f"},
		"other bytes":       {first: write, second: dfs.Lock{Start: 10, End: 19}, path: "/f"},
		"another file":      {first: write, second: write, path: "/g"},
		"known to be lost":  {first: write, second: write, path: "/f", lost: true},
		"reclaimed":         {first: write, second: write, path: "/f", lost: true, reclaimed: true, want: 1},
		"released":          {first: write, second: write, path: "/f", released: true},
	} {
		o := MutualExclusion{Log: &Log{Now: func() time.Duration { return 0 }, Mix: func(string) {}}}
		release := o.Granted(&HeldLock{Client: 1, Path: "/f", Lock: c.first, Lost: func() bool { return c.lost }})
		if c.released {
			release()
		}

		o.Granted(&HeldLock{Client: 2, Path: c.path, Lock: c.second, Lost: func() bool { return false }})
		if c.reclaimed {
			c.lost = false
		}
		release()
		if int(o.Log.Count) != c.want {
			t.Errorf("%s: %d violations, want %d", name, o.Log.Count, c.want)
		}
	}
}
