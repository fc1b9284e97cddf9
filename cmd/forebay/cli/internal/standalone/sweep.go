package standalone

import (
	"context"
	"os"
	"time"

	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/drivers"
)

// sweepTimeout limits how long a sweep delays the mount. The next start removes what is left.
const sweepTimeout = 10 * time.Second

// uploader returns the ID for ufs.Sweeper. Only one process has the cache directory, but a machine's
// image may have copied it to others.
func (s *Store) uploader() string {
	hostname, _ := os.Hostname() // The directory's name has a random part too.
	return hostname + " " + s.Dir.Path
}

// sweepUploads aborts the uploads that earlier runs have left unfinished, which the store bills. It
// must be called before the servers start, and does nothing for a read-only mount.
func (s *Store) sweepUploads(ctx context.Context, access drivers.Access) {
	if s.cfg.ReadOnly || access.Public || access.POSIX || access.Commit != "" {
		return
	}

	ctx, cancel := s.h.WithTimeout(ctx, sweepTimeout)
	defer cancel()

	store, err := drivers.Drivers{Uploader: s.uploader()}.Open(ctx, s.h, s.store.URI, s.store.Options)
	if err != nil {
		return // The servers report it.
	}
	defer store.Close()

	if sweeper, ok := ufs.As[ufs.Sweeper](store); ok {
		sweeper.Sweep(ctx)
	}
}
