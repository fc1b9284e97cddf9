package objectstore

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// A worker that crashes leaves behind the parts of its uploads, and hidden objects. The store
// bills for both. A bucket's list of uploads does not show which program started one, so a writer
// keeps a hidden record of its upload in the store. A sweep aborts only the uploads whose records
// have not been rewritten for abandonedAge, and removes hidden objects of that age. A process that
// knows its predecessor to be dead also aborts that one's newer uploads; see ufs.Sweeper.
const (
	abandonedAge  = 24 * time.Hour
	sweepInterval = time.Hour // also the interval at which a running upload rewrites its record
	// firstSweepDelay keeps short-lived commands from sweeping.
	firstSweepDelay = time.Minute
)

// Prefixes of the names of hidden objects.
const (
	recordPrefix = ufs.TempPrefix + "upload-"
	probePrefix  = ufs.TempPrefix + "probe-"
	// DataPrefix is for a bucket that can prepare a large object in no other way.
	DataPrefix = ufs.TempPrefix + "data-"
)

// Abandonable is implemented by uploads whose parts the store keeps until the upload is aborted.
// The bucket must then implement UploadAborter.
type Abandonable interface {
	ID() string
}

// UploadAborter aborts the uploads of other processes.
type UploadAborter interface {
	// AbortUpload discards the parts of an upload, unless they belong to a published object. It may
	// return NotFound.
	AbortUpload(ctx context.Context, key, id string) error
}

// uploadRecord identifies an upload. It is stored as JSON.
type uploadRecord struct {
	Key string `json:"key"`
	ID  string `json:"id"`

	at      string // the key of the record itself; empty if the upload needs none
	written time.Time
}

// maxUnwrittenRecords bounds unwrittenRecords. Further uploads are left to a lifecycle rule.
const maxUnwrittenRecords = 1000

// unwrittenRecords holds the records of uploads that could be neither recorded nor aborted, as in
// an outage. The next sweep writes them.
type unwrittenRecords struct {
	mu      sync.Mutex
	records []uploadRecord
}

// add keeps r if it still has to be written.
func (u *unwrittenRecords) add(r uploadRecord) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if r.at != "" && r.written.IsZero() && len(u.records) < maxUnwrittenRecords {
		u.records = append(u.records, r)
	}
}

func (u *unwrittenRecords) take() []uploadRecord {
	u.mu.Lock()
	defer u.mu.Unlock()
	records := u.records
	u.records = nil
	return records
}

func (s *Store) newRecord(key string, u Upload) uploadRecord {
	named, ok := u.(Abandonable)
	if !ok || s.recordsStay.Load() {
		return uploadRecord{}
	}
	return s.recordOf(key, named.ID())
}

func (s *Store) recordOf(key, id string) uploadRecord {
	random := fmt.Sprintf("%016x", s.h.Rand().Uint64())
	name := recordPrefix + s.uploader + random[len(s.uploader):] // Only names of this length are hidden.
	return uploadRecord{Key: key, ID: id, at: s.key(name)}
}

// RecordUpload makes a later sweep call AbortUpload with key and id, unless drop is called. It is
// for a bucket that must itself delete the parts of an object that it replaces or deletes.
func (s *Store) RecordUpload(ctx context.Context, key, id string) (drop func()) {
	record := s.recordOf(key, id)
	s.keepRecord(ctx, &record)
	s.unwritten.add(record)
	return func() { s.dropRecord(ctx, record) }
}

// keepRecord writes the record, unless it has done so recently. A failure does not fail the upload,
// because the credentials may allow writes to only some keys.
func (s *Store) keepRecord(ctx context.Context, r *uploadRecord) {
	if now := s.h.Now(); r.at != "" && now.Sub(r.written) >= sweepInterval {
		content, _ := json.Marshal(r) // Strings can always be encoded.
		if _, err := s.bucket().Put(ctx, r.at, &Body{Data: content}, ufs.Condition{}); !IsTransient(s.bucket(), err) {
			r.written = now
		}
	}
}

// dropRecord deletes the record of an upload that has ended. If that fails, sweep deletes it.
func (s *Store) dropRecord(ctx context.Context, r uploadRecord) {
	if r.at != "" && dfs.IsKind(s.deleteHidden(ctx, r.at), dfs.PermissionDenied) {
		s.recordsStay.Store(true)
	}
}

// sweepIfDue starts a sweep in the background, at most once in each sweepInterval.
func (s *Store) sweepIfDue(ctx context.Context) {
	now := s.h.Now()
	due := s.nextSweep.Load()
	if now.UnixNano() >= due && s.nextSweep.CompareAndSwap(due, now.Add(sweepInterval).UnixNano()) {
		inBackground(ctx, s.h, func(ctx context.Context) { s.sweep(ctx, false) })
	}
}

// uploaderDigits is how much of the random part of a record's name is a hash of its uploader.
const uploaderDigits = 8

// SetUploader implements ufs.Sweeper.
func (s *Store) SetUploader(id string) { s.uploader = ufs.Digest(id)[:uploaderDigits] }

// Sweep implements ufs.Sweeper.
func (s *Store) Sweep(ctx context.Context) { s.sweep(ctx, s.uploader != "") }

// sweep removes what crashed writers have left behind, and with own, the uploads of s.uploader.
// Whatever fails is left for the next sweep.
func (s *Store) sweep(ctx context.Context, own bool) {
	for _, r := range s.unwritten.take() {
		s.keepRecord(ctx, &r)
		s.unwritten.add(r)
	}

	for o, err := range s.keys(ctx, s.key(ufs.TempPrefix), pageKeys) {
		if err != nil {
			return
		}
		name := s.path(o.Key)
		abandoned := s.h.Now().Sub(o.ModTime) >= abandonedAge ||
			(own && strings.HasPrefix(name, recordPrefix+s.uploader))
		if !ufs.IsTemporary(name) || name == renameMark || !abandoned {
			continue
		}
		if !strings.HasPrefix(o.Key, s.key(recordPrefix)) || s.abortRecorded(ctx, o.Key) {
			_ = s.deleteHidden(ctx, o.Key)
		}
	}
}

// abortRecorded aborts the upload whose record has the given key, and reports whether it is gone.
func (s *Store) abortRecorded(ctx context.Context, key string) bool {
	const maxRecordBytes = 16 << 10
	aborter, ok := s.bucket().(UploadAborter)
	if !ok {
		return false
	}

	body, _, err := s.bucket().Get(ctx, key, 0, maxRecordBytes)
	if err != nil {
		return false
	}
	defer func() { _ = body.Close() }()

	var r uploadRecord
	if json.NewDecoder(io.LimitReader(body, maxRecordBytes)).Decode(&r) != nil || r.ID == "" ||
		!strings.HasPrefix(r.Key, s.prefix) {
		return false
	}

	err = s.convert(aborter.AbortUpload(ctx, r.Key, r.ID), "abort upload", r.Key)
	return err == nil || dfs.IsKind(err, dfs.NotFound)
}
