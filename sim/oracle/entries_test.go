package oracle

import (
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
)

// TestOutcomes checks which states a move of one file, beside a bystander, may leave behind.
func TestOutcomes(t *testing.T) {
	moved := Entry{Content: Content{Name: "/a/f", Size: 20}, WriteType: dfs.WriteThrough}
	bystander := Entry{Content: Content{Name: "/a-", Size: 20}, WriteType: dfs.WriteThrough}
	before := Entries{"/a/f": moved, "/a-": bystander}
	after := before.Copy("/a", "/b").Without("/a")
	f := Found{Data: moved.Bytes()}
	other := Found{Data: bystander.Bytes()}

	for name, c := range map[string]struct {
		found            map[dfs.Path]Found
		ifDone, ifFailed bool // whether the state is allowed
	}{
		"moved":             {map[dfs.Path]Found{"/b": {Dir: true}, "/b/f": f, "/a-": other}, true, true},
		"not moved":         {map[dfs.Path]Found{"/a/f": f, "/a-": other}, false, true},
		"at both paths":     {map[dfs.Path]Found{"/a/f": f, "/b/f": f, "/a-": other}, false, true},
		"at neither path":   {map[dfs.Path]Found{"/a-": other}, false, false},
		"wrong bytes":       {map[dfs.Path]Found{"/a/f": f, "/b/f": other, "/a-": other}, false, false},
		"bystander removed": {map[dfs.Path]Found{"/b/f": f}, false, false},
		"extra file":        {map[dfs.Path]Found{"/b/f": f, "/b/g": f, "/a-": other}, false, false},
		"stored file lost":  {map[dfs.Path]Found{"/b/f": {Lost: true}, "/a-": other}, false, false},
	} {
		allows := func(possible ...Entries) bool {
			log := &Log{Now: func() time.Duration { return 0 }, Mix: func(string) {}}
			Outcomes{Log: log, Possible: possible}.CheckNamespace(c.found)
			return log.Count == 0
		}
		if done, failed := allows(after), allows(before, after); done != c.ifDone || failed != c.ifFailed {
			t.Errorf("%s: allowed after a success: %t; after a failure: %t", name, done, failed)
		}
	}
}
