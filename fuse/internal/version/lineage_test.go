package version

import (
	"testing"

	"github.com/forebay/forebay/system/dfs"
)

// TestRelate checks the relation between every two versions of a history: it is the weakest of the
// steps between them.
func TestRelate(t *testing.T) {
	steps := []Relation{Extends, Extends, Edits, Extends, Replaces, Extends, Edits, Edits, Replaces}
	history := []*dfs.FileStatus{{ID: 7, Version: 1, Length: 1}}
	for _, step := range steps {
		last := history[len(history)-1]
		next := &dfs.FileStatus{ID: 7, Version: last.Version + 2, Length: last.Length + 1}
		next.Xattr = LineageOf(last).Next(next.Version, step).Xattrs(next.File())
		history = append(history, next)
	}

	for i, older := range history {
		want := Extends
		for j := i + 1; j < len(history); j++ {
			want = min(want, steps[j-1])
			if got := Relate(older, history[j]); got != want {
				t.Errorf("from step %d to %d: relation %d, want %d", i, j, got, want)
			}
		}
	}
}

// FuzzLineage checks that no attribute makes a version of another file count as an extension.
func FuzzLineage(f *testing.F) {
	f.Add([]byte("7 5 1 1"))
	f.Add([]byte("8 4 1 1"))
	f.Fuzz(func(t *testing.T, mark []byte) {
		s := &dfs.FileStatus{ID: 7, Version: 5, Xattr: map[string][]byte{lineageXattr: append([]byte("9"), mark...)}}
		if l := LineageOf(s); l != (Lineage{5, 5}) {
			t.Errorf("the lineage is %v", l)
		}
	})
}
