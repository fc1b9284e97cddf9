package oracle

import (
	"testing"
	"time"
)

func TestFreshness(t *testing.T) {
	var now time.Duration
	o := &Freshness{Log: &Log{Now: func() time.Duration { return now }, Mix: func(string) {}}}
	o.Write("/d/replaced")
	o.Write("/d/removed")
	o.Write("/other/f")
	before := o.Now()

	now = time.Minute
	o.Write("/d/replaced")
	o.Remove("/d/removed")
	o.Write("/d/created")
	after := o.Now()

	now += time.Second
	if o.Ago(time.Millisecond) != after || o.Ago(2*time.Second) != before || o.Ago(time.Hour) != 0 {
		t.Errorf("Ago returns %v, %v and %v", o.Ago(time.Millisecond), o.Ago(2*time.Second), o.Ago(time.Hour))
	}

	list := func(names ...string) func(Moment) {
		return func(since Moment) { o.CheckListing("test", "/d", since, names) }
	}
	for name, c := range map[string]struct {
		check func(since Moment)
		// The violations if the call began before the last three changes, and after them.
		before, after int
	}{
		"new version":     {func(m Moment) { o.CheckOpen("test", "/d/replaced", m, 2) }, 0, 0},
		"old version":     {func(m Moment) { o.CheckOpen("test", "/d/replaced", m, 1) }, 0, 1},
		"unknown version": {func(m Moment) { o.CheckOpen("test", "/d/replaced", m, 3) }, 1, 1},
		"lost file":       {func(m Moment) { o.CheckOpen("test", "/d/replaced", m, Missing) }, 1, 1},
		"removed file":    {func(m Moment) { o.CheckOpen("test", "/d/removed", m, 1) }, 0, 1},
		"hidden file":     {func(m Moment) { o.CheckOpen("test", "/d/created", m, Missing) }, 0, 1},
		"new listing":     {list("created", "replaced"), 0, 0},
		"old listing":     {list("removed", "replaced"), 0, 2},
		"short listing":   {list("created"), 1, 1},
		"unknown name":    {list("created", "f", "replaced"), 1, 1},
	} {
		for since, want := range map[Moment]int{before: c.before, after: c.after} {
			o.Log.Count = 0
			c.check(since)
			if o.Log.Count != want {
				t.Errorf("%s since %d: %d violations, want %d", name, since, o.Log.Count, want)
			}
		}
	}
}
