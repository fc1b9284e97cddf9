package standalone

import (
	"context"
	"strings"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// A bucket keeps no modes, so only the cache knows that a file is private. This file has the rule
// that such a cache is not emptied unless the user removes it.

// restrictionsTimeout limits the search for private files at an unmount. A cache that is too large
// for it is taken to have some, until discard searches it to the end.
const restrictionsTimeout = 3 * time.Second

// recordRestrictions sets Record.Unrestricted. The servers must be running, without a FUSE mount.
func (s *Store) recordRestrictions(ctx context.Context) error {
	if s.Dir.Record.POSIX {
		return nil
	}

	found, err := s.cluster.HasRestrictions(ctx)
	s.Dir.Record.Unrestricted = err == nil && !found
	if err == nil {
		s.Dir.Record.PrivateFiles = found
	}
	return err
}

// replacesSharedModes reports whether a mount for other users changes options that gave modes. A
// file that was private through those options alone does not count as a restriction.
func (s *Store) replacesSharedModes() bool {
	r := &s.Dir.Record
	hadModes := strings.Contains(r.Options, ufs.OptionFileMode) || strings.Contains(r.Options, ufs.OptionDirMode)
	return r.Shared && !r.SnapshotsOnly && hadModes && describeOptions(s.cfg.Options) != r.Options
}

// checkEmptying returns Conflict if the cache, which cannot be used for the reason why, must not be
// emptied.
func (s *Store) checkEmptying(unrestricted bool, why string) error {
	if unrestricted || admitsOnlyCaller(s.cfg.Options) {
		return nil
	}
	return dfs.Errorf(dfs.Conflict, "use the cache", s.Dir.StateDir(), "%s, and emptying it would give its "+
		"private files the default modes: to accept that, remove this directory; to keep all files private, "+
		"mount with -O file_mode=600 -O dir_mode=700", why)
}
