package oracle

import (
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
)

// TestOutputOrder checks that the oracle reports a marker that is early or never appears.
func TestOutputOrder(t *testing.T) {
	for name, c := range map[string]struct {
		acknowledged, appears, hasData bool
		want                           int
	}{
		"in order":       {acknowledged: true, appears: true, hasData: true},
		"early":          {appears: true, want: 1},
		"never":          {acknowledged: true, want: 1},
		"failed request": {},
	} {
		o := OutputOrder{Log: &Log{Now: func() time.Duration { return 0 }, Mix: func(string) {}}}
		o.Expect("/out/_SUCCESS", &Output{Files: map[dfs.Path]*File{"/out/part": {}}, Acknowledged: c.acknowledged})
		if c.appears {
			o.Appeared("/out/_SUCCESS", func(dfs.Path, *File) bool { return c.hasData })
		}

		o.CheckAllAppeared()
		if o.Log.Count != c.want {
			t.Errorf("%s: violations = %v, want %d", name, o.Log.Recorded, c.want)
		}
	}
}
