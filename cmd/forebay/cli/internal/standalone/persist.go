package standalone

import (
	"context"
	"time"

	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
)

const (
	pendingInterval = 200 * time.Millisecond
	queuingInterval = 20 * time.Millisecond
	// retryGrace is how long uploads may all fail before the wait for them ends.
	retryGrace = 3 * time.Second
	// stallLimit ends the wait if some uploads fail and none completes. It exceeds the longest
	// pause between two attempts.
	stallLimit = 2 * time.Minute
)

// Persist waits until the store has the files that were written with ASYNC_THROUGH or MUST_CACHE.
// If there are any, it first calls report with their number. It returns UnderStore if their uploads
// keep failing.
func (s *Store) Persist(ctx context.Context, report func(files int)) error {
	// Another client, such as `forebay fs`, may have written files that are not queued.
	var queuing *proto.Job
	if s.repository == nil && s.cluster.UnevictableBytes() > 0 {
		var err error
		queuing, err = admin.For(s.client).SubmitJob(ctx, &proto.JobSpec{Kind: job.Persist, Paths: []string{"/"}})
		if err != nil {
			return err
		}
	}

	stuck, err := s.awaitUploads(ctx, queuing, report)
	if err == nil && stuck.files > 0 {
		err = dfs.Errorf(dfs.UnderStore, "upload pending files to", s.cfg.URI, "%d file(s) are only in %s: keep "+
			"that directory, and mount the store again to upload them; %s failed with: %s",
			stuck.files, s.Dir.Path, stuck.example.Path, stuck.example.Reason)
	}
	s.Dir.Record.Persisted = err == nil
	return err
}

// awaitUploads waits until no file is pending, or until the uploads keep failing. It returns the
// files that are left. queuing is a job that adds pending files, or nil.
func (s *Store) awaitUploads(ctx context.Context, queuing *proto.Job, report func(files int)) (pendingFiles, error) {
	previous, err := s.nextPending(ctx, queuing) // as of the last completed upload
	if err != nil || previous.files == 0 {
		return previous, err
	}
	report(previous.files)

	for progressed := s.h.Now(); ; {
		if err := s.h.Sleep(ctx, pendingInterval); err != nil {
			return previous, dfs.Wrap(err, "upload pending files to", s.cfg.URI)
		}

		now, err := s.nextPending(ctx, queuing)
		if err != nil || now.files == 0 {
			return now, err
		}
		if now.files < previous.files {
			previous = now
			progressed = s.h.Now()
		}

		stalled := s.h.Now().Sub(progressed)
		allFailedAgain := now.failing == now.files && now.failures > previous.failures
		if (allFailedAgain && stalled > retryGrace) || (now.failing > 0 && stalled > stallLimit) {
			return now, nil
		}
	}
}

// pendingFiles summarizes the files that are not in the store yet.
type pendingFiles struct {
	files    int
	failing  int                // files whose last attempt failed
	failures int                // failed attempts of all files
	example  *proto.PendingFile // one of the failing files
}

// nextPending is like pending, but returns no files only once the job queuing has ended.
func (s *Store) nextPending(ctx context.Context, queuing *proto.Job) (pendingFiles, error) {
	for {
		p, err := s.pending(ctx)
		if err != nil || p.files > 0 || queuing == nil {
			return p, err
		}

		j, err := admin.For(s.client).Job(ctx, queuing.Id)
		if err != nil {
			return p, err
		}

		if j.Finished != 0 {
			if err := admin.JobError(j); !dfs.IsKind(err, dfs.ReadOnly) {
				return p, err
			}
			return p, nil
		}

		if err := s.h.Sleep(ctx, queuingInterval); err != nil {
			return p, dfs.Wrap(err, "upload pending files to", s.cfg.URI)
		}
	}
}

func (s *Store) pending(ctx context.Context) (p pendingFiles, err error) {
	for f, err := range admin.For(s.client).PersistStatus(ctx, dfs.Root) {
		if err != nil {
			return p, err
		}

		p.files++
		p.failures += int(f.Failures)
		if f.State != proto.PendingFile_WAITING {
			p.failing++
			p.example = f
		}
	}
	return p, nil
}
