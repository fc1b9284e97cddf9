package standalone

import (
	"context"
	"time"

	"github.com/forebay/forebay/system/dfs"
)

// A bucket keeps no modes, so only the cache knows that a file is private. This file has the rule
// that such a cache is not emptied unless the user removes it.

// restrictionsTimeout limits the search for private files, which delays an unmount. A cache that is
// too large for it is taken to have some.
const restrictionsTimeout = 3 * time.Second

// recordRestrictions sets Record.Unrestricted. The servers must be running, without a FUSE mount.
func (s *Store) recordRestrictions() {
	if s.Dir.Record.POSIX {
		return
	}

	ctx, cancel := s.h.WithTimeout(context.Background(), restrictionsTimeout)
	defer cancel()

	found, err := s.cluster.HasRestrictions(ctx)
	s.Dir.Record.Unrestricted = err == nil && !found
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
