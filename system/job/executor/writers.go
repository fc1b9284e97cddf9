package executor

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/ufs"
)

// errOpen returns the error for a file that another program is writing in the under store. A job
// does not retry such a file, because a log can stay open for days.
func (t *attempt) errOpen(s *dfs.FileStatus) error {
	return &dfs.Error{
		Kind: dfs.Incomplete, Op: t.job.Spec.Kind, Path: string(s.Path), Err: ufs.ErrHasWriter,
		Detail: "it was skipped, because " + ufs.ErrHasWriter.Error() + ": try again when it is closed",
	}
}

// checkNoWriter returns Incomplete if removing s would lose what another program is writing to it.
func (t *attempt) checkNoWriter(ctx context.Context, s *dfs.FileStatus) error {
	if s.Fingerprint == "" && s.Type == dfs.TypeFile && s.Persist == dfs.Persisted {
		// The master hides the fingerprint from a user who may remove the file, but not read it.
		whole, err := t.superuser.Stat(ctx, string(s.Path), noSync())
		if err != nil {
			return err
		}
		s = whole
	}

	open, err := t.writers.has(ctx, s)
	if open || s.OpenInStore() {
		return t.errOpen(s)
	}
	return err
}

// writerFinder asks under stores whether their files are open for writing. It opens each store only
// once, and is safe for concurrent use.
type writerFinder struct {
	open func(context.Context, dfs.MountID) (ufs.Store, func(), error)

	mu        *host.Mutex
	detectors map[dfs.MountID]ufs.WriterDetector // nil for a store that is not one
	releases  []func()
}

// has reports whether the under store knows of a writer of s. A nil finder knows of none.
func (f *writerFinder) has(ctx context.Context, s *dfs.FileStatus) (bool, error) {
	if f == nil || s.Type != dfs.TypeFile || s.Persist != dfs.Persisted || s.ObjectStore != "" {
		return false, nil
	}

	detector, err := f.detector(ctx, s.MountID)
	if err != nil {
		return false, dfs.Wrap(err, "look for writers of", string(s.Path))
	}
	return detector != nil && detector.HasWriter(ctx, s.UfsPath), nil
}

// detector returns nil for a store that this machine cannot open, because a job-worker need not
// reach it. It returns an error if the masters did not answer.
func (f *writerFinder) detector(ctx context.Context, mount dfs.MountID) (ufs.WriterDetector, error) {
	if err := f.mu.Lock(ctx); err != nil {
		return nil, err
	}
	defer f.mu.Unlock()

	detector, tried := f.detectors[mount]
	if tried {
		return detector, nil
	}

	switch store, release, err := f.open(ctx, mount); {
	case err == nil:
		f.releases = append(f.releases, release)
		detector, _ = ufs.As[ufs.WriterDetector](store)
	case dfs.KindOf(err).Retryable() && !dfs.IsKind(err, dfs.StoreUnavailable):
		return nil, err
	}
	f.detectors[mount] = detector
	return detector, nil
}

// newWriterFinder returns a finder that the caller must close.
func newWriterFinder(c Config) *writerFinder {
	return &writerFinder{open: c.OpenStore, mu: host.NewMutex(c.Host), detectors: map[dfs.MountID]ufs.WriterDetector{}}
}

func (f *writerFinder) close() {
	for _, release := range f.releases {
		release()
	}
}
