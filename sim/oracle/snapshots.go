package oracle

import (
	"maps"
	"slices"

	"github.com/forebay/forebay/system/dfs"
)

// Absent is the length that DatasetSnapshots uses for a file that does not exist.
const Absent = -1

// DatasetSnapshots follows the files of one directory, to check its dataset snapshots. Each write
// must have a length of its own, so that a listing identifies the writes.
type DatasetSnapshots struct {
	log      *Log
	dir      dfs.Path
	live     map[string][]int64 // the lengths that each file may have now
	failed   map[string][]int64 // the changes that may take effect at any time
	creating []*DatasetSnapshot
	expiries int
}

// NewDatasetSnapshots returns the oracle for a directory in which the files do not exist yet.
func NewDatasetSnapshots(log *Log, dir dfs.Path, files []string) *DatasetSnapshots {
	o := &DatasetSnapshots{log: log, dir: dir, live: map[string][]int64{}, failed: map[string][]int64{}}
	for _, name := range files {
		o.live[name] = []int64{Absent}
	}
	return o
}

// Content returns the data of the write with the given length.
func (o *DatasetSnapshots) Content(length int64) Content {
	return Content{Name: o.dir, Write: uint64(length), Size: length}
}

// RecordChange records a write or a removal, and its error.
func (o *DatasetSnapshots) RecordChange(name string, length int64, err error) {
	if err == nil {
		o.live[name] = append([]int64{length}, o.failed[name]...)
	} else {
		o.failed[name] = append(o.failed[name], length)
		o.live[name] = append(o.live[name], length)
	}

	for _, s := range o.creating {
		s.possible[name] = append(s.possible[name], length)
	}
}

// RecordExpiry records that the store has removed its noncurrent object versions.
func (o *DatasetSnapshots) RecordExpiry() { o.expiries++ }

// DatasetSnapshot checks one dataset snapshot.
type DatasetSnapshot struct {
	Files map[string]int64 // the lengths in the first listing; nil before that

	of         *DatasetSnapshots
	name       string
	possible   map[string][]int64 // the lengths that each file may have had during the creation
	protection string
	expiries   int // before the creation
}

// BeginCreation must be called before a snapshot is requested.
func (o *DatasetSnapshots) BeginCreation(name string) *DatasetSnapshot {
	s := &DatasetSnapshot{of: o, name: name, possible: map[string][]int64{}, expiries: o.expiries}
	for file, lengths := range o.live {
		s.possible[file] = slices.Clone(lengths)
	}

	o.creating = append(o.creating, s)
	return s
}

// EndCreation records the end of the creation. protection is "none", "versions" or "copies".
func (s *DatasetSnapshot) EndCreation(protection string) {
	s.protection = protection
	s.of.creating = slices.DeleteFunc(s.of.creating, func(other *DatasetSnapshot) bool { return other == s })
}

// Report records a violation that concerns s.
func (s *DatasetSnapshot) Report(format string, args ...any) {
	s.of.log.Report("snapshots", "snapshot %s of %s: "+format, append([]any{s.name, s.of.dir}, args...)...)
}

// CheckListing checks that each file is as it was at some time during the creation, and that the
// listing never changes.
func (s *DatasetSnapshot) CheckListing(files map[string]int64) {
	if s.Files != nil {
		if !maps.Equal(files, s.Files) {
			s.Report("its files were %v, and are now %v", s.Files, files)
		}
		return
	}

	s.Files = files
	for _, name := range slices.Sorted(maps.Keys(files)) {
		if !slices.Contains(s.possible[name], files[name]) {
			s.Report("%s has %d bytes, want one of %v", name, files[name], s.possible[name])
		}
	}

	for _, name := range slices.Sorted(maps.Keys(s.possible)) {
		if _, listed := files[name]; !listed && !slices.Contains(s.possible[name], Absent) {
			s.Report("it lacks %s, which existed throughout its creation", name)
		}
	}
}

// mayBeGone reports whether the store may have lost the content of a file.
func (s *DatasetSnapshot) mayBeGone(name string) bool {
	length, listed := s.Files[name]
	protected := s.protection == "copies" || (s.protection == "versions" && s.expiries == s.of.expiries)
	return listed && !protected && !slices.Equal(s.of.live[name], []int64{length})
}

// CheckError checks that a request has not failed as if a part of the snapshot were missing.
func (s *DatasetSnapshot) CheckError(what string, err error) {
	switch dfs.KindOf(err) {
	case dfs.NotFound, dfs.Stale, dfs.DataLost, dfs.Corrupted, dfs.PermissionDenied:
		s.Report("cannot %s, with the protection %q: %v", what, s.protection, err)
	}
}

// CheckRead checks a read of a whole listed file. It returns err, unless a change explains that.
func (s *DatasetSnapshot) CheckRead(name string, data []byte, err error) error {
	if dfs.IsKind(err, dfs.Stale) && s.mayBeGone(name) {
		return nil
	}

	s.CheckError("read "+name, err)
	if want := s.of.Content(s.Files[name]); err == nil && want.FirstMismatch(data, 0, want.Size) >= 0 {
		s.Report("%s has %d bytes that are not the %d recorded ones", name, len(data), want.Size)
	}
	return err
}

// CheckDamage checks the files that a verification has named. stored has the lengths of the
// current objects, as far as they are known.
func (s *DatasetSnapshot) CheckDamage(damaged []string, stored map[string]int64) {
	for _, name := range damaged {
		if !s.mayBeGone(name) {
			s.Report("verify names %q, which must be intact", name)
		}
	}

	for _, name := range slices.Sorted(maps.Keys(s.Files)) {
		length, known := stored[name]
		if s.protection == "none" && known && length != s.Files[name] && !slices.Contains(damaged, name) {
			s.Report("verify does not name %s, whose object has changed", name)
		}
	}
}

// CheckDiff checks which files were "added", "removed" or "modified" from s to another snapshot.
func (s *DatasetSnapshot) CheckDiff(to *DatasetSnapshot, changes map[string]string) {
	want := map[string]string{}
	for name := range s.possible {
		before, existed := s.Files[name]
		switch after, exists := to.Files[name]; {
		case exists && !existed:
			want[name] = "added"
		case existed && !exists:
			want[name] = "removed"
		case before != after:
			want[name] = "modified"
		}
	}

	if !maps.Equal(changes, want) {
		s.Report("its differences from %s are %v, want %v", to.name, changes, want)
	}
}
