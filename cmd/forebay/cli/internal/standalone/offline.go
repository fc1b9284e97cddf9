package standalone

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/drivers"
)

// mayStartOffline reports whether a cached commit may be served although the store's check has
// failed with err. A store that refuses access never qualifies.
func mayStartOffline(cfg Config, err error) bool {
	return cfg.Snapshot == "" && (ufs.IsOutage(err) || dfs.IsKind(err, dfs.DeadlineExceeded))
}

// cachedAccess returns access with the commit of the previous run. It reports false if that run had
// other credentials or options, or if the user has asked for another commit.
func (s *Store) cachedAccess(access drivers.Access, mountOptions map[string]string) (drivers.Access, bool) {
	access.Commit = s.Dir.Record.Commit
	if asked := s.store.Options[ufs.OptionCommit]; asked != "" && asked != access.Commit {
		return access, false
	}
	return access, accessID(access, mountOptions, s.cfg.AllowOther) == s.Dir.Record.AccessID
}

// prepareForOutage loads the top directory of a commit. Programs that load a model look for
// optional files there, and the master can then report them as missing without the store.
func (s *Store) prepareForOutage(ctx context.Context) error {
	if s.Dir.Record.Commit == "" {
		return nil
	}

	for _, err := range s.client.List(ctx, string(dfs.Root)) {
		if err != nil {
			return err
		}
	}
	return nil
}
