package standalone

import (
	"context"
	"fmt"
	"strings"

	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/drivers"
)

// A FUSE mount whose store is unreachable at its start is offline. Its servers cannot open the
// store, and get an error that nothing retries. So they serve what is cached, and fail at once for
// the rest, in whatever way the network is broken. They may open the store once it has returned.

// errNotOffline returns the error outage with the reason why the cache cannot be served instead.
func errNotOffline(outage error, reason string) error {
	return fmt.Errorf("%w; it cannot be mounted offline, because %s", outage, reason)
}

// startOffline is like start for a store whose check has failed with outage. It continues with the
// under-store mount of the previous run.
func (s *Store) startOffline(ctx context.Context, options map[string]string, outage error) error {
	record := &s.Dir.Record
	if !strings.HasPrefix(record.Options, describeOptions(options)) { // A commit may follow.
		return errNotOffline(outage, "its cache was filled with other options: "+record.Options)
	}
	if asked := s.store.Options[ufs.OptionCommit]; asked != "" && asked != record.Commit {
		return errNotOffline(outage, "its cache has the commit "+record.Commit)
	}

	if record.Public {
		s.store.SetPublic()
	}
	if record.PublicRepository {
		s.repository.SetPublic()
	}
	if err := s.Dir.Resize(s.cfg.CapacityBytes); err != nil {
		return err
	}

	record.NoPrefix = false
	record.Outage = dfs.DetailOf(outage)
	record.Offline = true
	s.setOffline()
	if err := s.startRun(ctx); err != nil {
		return err
	}

	// Otherwise each lookup would try to sync, and the kernel could not cache the answer.
	err := admin.For(s.client).UpdateMount(ctx, s.storePath(), admin.MountUpdate{SyncInterval: new(dfs.SyncNever)})
	if dfs.IsKind(err, dfs.NotFound) {
		return errNotOffline(outage, "its cache is empty")
	} else if err != nil {
		return err
	}

	pending, err := s.pending(ctx)
	if pending.files > 0 {
		record.Stuck = fmt.Sprintf("%d file(s) of an earlier run are only in %s, and will be uploaded when the store "+
			"is reachable", pending.files, s.Dir.Path)
	}
	return err
}

// setOffline keeps the servers, which must not be running yet, from opening the store.
func (s *Store) setOffline() {
	var err error = dfs.Errorf(dfs.UnderStore, "reach", s.store.URI,
		"the mount is offline, and serves only what is cached: %s", s.Dir.Record.Outage)
	s.offline.Store(&err)
}

// offlineError implements drivers.Drivers.Offline.
func (s *Store) offlineError() error {
	if err := s.offline.Load(); err != nil {
		return *err
	}
	return nil
}

// offlineProblems tells the doctor's user about an offline start. The master itself reports that it
// cannot open the store.
func (s *Store) offlineProblems() []string {
	if !s.Dir.Record.Offline || s.offlineError() != nil {
		return nil
	}
	return []string{fmt.Sprintf("%s was mounted offline, and is reachable again: mount it again to write to it, "+
		"or to see a newer commit", s.store.URI)}
}

// reconnect ends the offline state if the store accepts the credentials.
func (s *Store) reconnect(ctx context.Context) error {
	ctx, cancel := s.h.WithTimeout(ctx, checkTimeout)
	defer cancel()

	store, err := drivers.Open(ctx, s.h, s.store.URI, s.store.Options)
	if err != nil {
		return err
	}
	_ = store.Close() // Nothing was written.

	s.offline.Store(nil)
	return admin.For(s.client).UpdateMount(ctx, s.storePath(), admin.MountUpdate{SyncInterval: &s.cfg.SyncInterval})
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
