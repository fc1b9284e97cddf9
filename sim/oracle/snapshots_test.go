package oracle

import (
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
)

// TestDatasetSnapshots checks a snapshot of a file a that never changes, and of a file b that gets
// 2 bytes before the creation, 3 during it and 4 after it.
func TestDatasetSnapshots(t *testing.T) {
	type files = map[string]int64
	stale := dfs.Errorf(dfs.Stale, "read", "", "changed")

	list := func(f files) func(*DatasetSnapshot) {
		return func(s *DatasetSnapshot) {
			s.Files = nil
			s.CheckListing(f)
		}
	}

	read := func(name string, err error) func(*DatasetSnapshot) {
		return func(s *DatasetSnapshot) { _ = s.CheckRead(name, s.of.Content(4).Bytes(), err) }
	}

	for _, tt := range []struct {
		name, protection string
		check            func(*DatasetSnapshot)
		violations       int
	}{
		{"concurrent write", "none", list(files{"a": 1, "b": 3}), 0},
		{"later write", "none", list(files{"a": 1, "b": 4}), 1},
		{"missing file", "none", list(files{"b": 2}), 1},
		{"changed listing", "none", func(s *DatasetSnapshot) { s.CheckListing(files{"a": 1, "b": 3}) }, 1},
		{"wrong bytes", "none", read("b", nil), 1},
		{"detected change", "none", read("b", stale), 0},
		{"unchanged file lost", "none", read("a", stale), 1},
		{"version lost", "versions", read("b", stale), 1},
		{"false damage", "copies", func(s *DatasetSnapshot) { s.CheckDamage([]string{"b"}, nil) }, 1},
		{"missed damage", "none", func(s *DatasetSnapshot) { s.CheckDamage(nil, files{"b": 4}) }, 1},
		{"false difference", "none", func(s *DatasetSnapshot) { s.CheckDiff(s, map[string]string{"a": "added"}) }, 1},
	} {
		log := &Log{Now: func() time.Duration { return 0 }, Mix: func(string) {}}
		o := NewDatasetSnapshots(log, "/d", []string{"a", "b"})
		o.RecordChange("a", 1, nil)
		o.RecordChange("b", 2, nil)
		s := o.BeginCreation("v1")
		o.RecordChange("b", 3, nil)
		s.EndCreation(tt.protection)
		o.RecordChange("b", 4, nil)
		s.CheckListing(files{"a": 1, "b": 2})

		tt.check(s)
		if log.Count != tt.violations {
			t.Errorf("%s: violations = %v, want %d", tt.name, log.Recorded, tt.violations)
		}
	}
}
