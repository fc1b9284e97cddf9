//go:build e2e

package failover

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/node/nodetest"
	"github.com/forebay/forebay/system/testenv"
)

// TestLongestGap checks the boundaries of the range, and ranges without any value.
func TestLongestGap(t *testing.T) {
	for name, c := range map[string]struct {
		at                []time.Duration
		from, until, want int
	}{
		"nothing ever":             {nil, 10, 30, 30},
		"nothing since":            {ms(4), 10, 30, 26},
		"only later":               {ms(4, 30), 10, 30, 26}, // until is exclusive
		"at the beginning":         {ms(4, 10, 12), 10, 30, 6},
		"before the beginning":     {ms(1, 9, 12), 10, 30, 3},
		"the longest in between":   {ms(9, 11, 25, 29), 10, 30, 14},
		"what comes after the end": {ms(9, 11, 12, 90), 10, 30, 2},
		"two at once":              {ms(9, 11, 11), 10, 30, 2},
	} {
		if got := longestGap(c.at, ms(c.from)[0], ms(c.until)[0]); got != ms(c.want)[0] {
			t.Errorf("%s: %v, want %d ms", name, got, c.want)
		}
	}
}

// TestCheckDetectsEachViolation checks that each kind of wrong state is attributed to the right
// operation.
func TestCheckDetectsEachViolation(t *testing.T) {
	testenv.Virtual(t, testCheckDetectsEachViolation)
}

func testCheckDetectsEachViolation(t *testing.T) {
	c, _ := nodetest.Embedded(t)
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()

	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}

	remove := func(p dfs.Path) { t.Helper(); must(c.Remove(ctx, string(p), client.RemoveOptions{})) }
	for name, fault := range map[string]struct {
		corrupt func(w *writer)
		at      int
		wantErr string
	}{
		"nothing": {func(*writer) {}, -1, ""},
		"the old name exists": {func(w *writer) {
			must(c.WriteFile(ctx, string(w.path(0)), []byte("x")))
		}, 0, "still exists"},
		"wrong content": {func(w *writer) {
			remove(w.path(1))
			must(c.WriteFile(ctx, string(w.path(1)), content(w.path(5))))
		}, 1, "wrong content"},
		"wrong directory mode": {func(w *writer) {
			mode := uint32(0o700)
			must(c.SetAttr(ctx, string(w.path(2)), client.Attributes{Mode: &mode}))
		}, 2, "mode 700"},
		"a directory is a file": {func(w *writer) {
			remove(w.path(2))
			must(c.WriteFile(ctx, string(w.path(2)), nil))
		}, 2, "mode"},
		"the new name is gone":  {func(w *writer) { remove(w.path(3)) }, 3, ""},
		"the last file is gone": {func(w *writer) { remove(w.path(4)) }, 4, ""},
	} {
		w := &writer{dir: dfs.Path("/" + strings.ReplaceAll(name, " ", "-")), client: c}
		must(c.Mkdir(ctx, string(w.dir)))

		for i := range 6 {
			must(w.step(ctx, i))
		}

		fault.corrupt(w)
		for i := range 6 {
			err := w.check(ctx, i, 6)
			if (err != nil) != (i == fault.at) || (err != nil && !strings.Contains(err.Error(), fault.wantErr)) {
				t.Errorf("%s: operation %d: %v, want an error for operation %d with %q",
					name, i, err, fault.at, fault.wantErr)
			}
		}
	}
}
