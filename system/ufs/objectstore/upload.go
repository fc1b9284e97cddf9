package objectstore

import (
	"context"
	"time"

	"github.com/forebay/forebay/system/host"
)

// cleanupTimeout bounds each cleanup in the background: an abort or a sweep.
const cleanupTimeout = time.Minute

// newRecordedUpload calls create to start an upload to key, and writes the upload's record. The
// caller must end it with abortUpload, or with Complete and dropRecord. Errors are not converted.
//
// If ctx ends, it returns at once, but gives its requests up to cleanupTimeout to finish and then
// aborts the upload. The server may execute a canceled request, and only the reply has the ID.
func (s *Store) newRecordedUpload(
	ctx context.Context, key string, create func(context.Context) (Upload, error),
) (Upload, uploadRecord, error) {
	if err := ctx.Err(); err != nil {
		return nil, uploadRecord{}, err
	}

	var upload Upload
	var record uploadRecord
	var createErr error
	done := s.h.NewEvent()
	detached, cancel := s.h.WithCancel(context.WithoutCancel(ctx))
	s.h.Go("objectstore-new-upload", func() {
		defer done.Set()
		defer cancel()

		upload, createErr = create(detached)
		if createErr == nil {
			record = s.newRecord(key, upload)
			s.keepRecord(detached, &record)
		}
	})

	if err := done.Wait(ctx); err != nil {
		inBackground(ctx, s.h, func(graceCtx context.Context) {
			_ = done.Wait(graceCtx) // After the timeout, cancel ends the requests.
			cancel()

			// The abort needs its own timeout, because the wait may have used up this one.
			inBackground(ctx, s.h, func(abortCtx context.Context) {
				if done.Wait(abortCtx) == nil && createErr == nil {
					s.abortUpload(abortCtx, upload, record)
				}
			})
		})
		return nil, uploadRecord{}, err
	}
	return upload, record, createErr
}

// abortUpload discards an upload. If that fails, its record remains, and a later sweep tries again.
func (s *Store) abortUpload(ctx context.Context, upload Upload, record uploadRecord) {
	if upload.Abort(ctx) == nil {
		s.dropRecord(ctx, record)
	} else {
		s.unwritten.add(record)
	}
}

// inBackground runs a cleanup in its own goroutine, even if ctx has ended.
func inBackground(ctx context.Context, h host.Host, cleanup func(context.Context)) {
	h.Go("objectstore-cleanup", func() {
		ctx, cancel := h.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
		defer cancel()
		cleanup(ctx)
	})
}
