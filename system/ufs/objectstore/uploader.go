package objectstore

import (
	"cmp"
	"context"
	"encoding/json"
	"io"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/ufs"
)

// This file implements ufs.Uploader, for a bucket that is an UploadResumer.

// A part is held in memory for its checksum. It is sent without one if it needs more than
// 1/checksummedShare of the process's memory, or if slow clients leave no room for maxRoomWait. After
// a second, its reservation would exceed the budget.
const (
	checksummedShare = 16
	maxRoomWait      = 750 * time.Millisecond
)

// uploadID is the ID of a ufs.Upload, as JSON. The last two fields are those of a writer.
type uploadID struct {
	ID         string      `json:"id"`
	Replaces   string      `json:"replaces,omitempty"`
	Encryption dfs.Storage `json:"encryption,omitzero"`
}

// BeginUpload implements ufs.Uploader. It refuses for a server that needs equal parts, which clients
// do not know.
func (s *Store) BeginUpload(ctx context.Context, path string, p dfs.Properties) (string, error) {
	if _, ok := s.bucket().(UploadResumer); !ok || s.abilities.equalParts.Load() {
		return "", ufs.ErrNoUploads(path)
	}

	created, err := s.Create(ctx, path, ufs.CreateOptions{Properties: p})
	if err != nil {
		return "", err
	}

	w := created.(*writer)
	properties, err := w.propertiesOfUpload(ctx)
	if err != nil {
		return "", err
	}

	upload, err := s.bucket().NewUpload(ctx, s.key(path), preventSymlink(properties))
	if err != nil {
		return "", s.convertForBucket(err, "write", s.key(path))
	}

	id, err := json.Marshal(uploadID{upload.(Abandonable).ID(), w.replaces, w.encryption})
	return string(id), err
}

// resume returns the bucket's upload for u.
func (s *Store) resume(ctx context.Context, u ufs.Upload) (_ ResumedUpload, id uploadID, err error) {
	const op = "continue the upload to"
	if err := cmp.Or(ufs.CheckFilePath(op, u.Path), s.begin(ctx, op, u.Path)); err != nil {
		return nil, id, err
	}

	resumer, ok := s.bucket().(UploadResumer)
	if !ok {
		return nil, id, ufs.ErrNoUploads(u.Path)
	}
	if json.Unmarshal([]byte(u.ID), &id) != nil || id.ID == "" {
		return nil, id, dfs.Errorf(dfs.InvalidArgument, op, u.Path, "its ID is malformed")
	}
	return resumer.ResumeUpload(s.key(u.Path), id.ID), id, nil
}

// PutPart implements ufs.Uploader.
func (s *Store) PutPart(ctx context.Context, u ufs.Upload, part ufs.Part, r io.Reader) (string, error) {
	upload, _, err := s.resume(ctx, u)
	if err != nil {
		return "", err
	}

	buffer := &partBuffer{s: s}
	defer buffer.unreserve()
	if !buffer.makeRoom(ctx, part.Size) {
		part, err = upload.StreamPart(ctx, part.Number, r, part.Size)
		return part.ETag, s.convert(err, "write", s.key(u.Path))
	}

	data := buffer.data[:part.Size]
	if _, err := io.ReadFull(r, data); err != nil {
		return "", dfs.Wrap(err, "write", u.Path)
	}

	sent := buffer.reserved.Sending()
	defer sent()

	part, err = upload.PutPart(ctx, part.Number, PartOf(data))
	if err == nil {
		buffer.recycle()
	}
	return part.ETag, s.convert(err, "write", s.key(u.Path))
}

// makeRoom gives an empty buffer the capacity for a caller's part, and reports whether it could.
func (b *partBuffer) makeRoom(ctx context.Context, sizeBytes int64) bool {
	if sizeBytes > host.MemoryBytes(b.s.h)/checksummedShare {
		return false
	}
	if sizeBytes > b.s.cfg.PartBytes/4 { // Such a buffer is reused.
		sizeBytes = max(sizeBytes, b.s.cfg.PartBytes)
	}

	ctx, cancel := b.s.h.WithTimeout(ctx, maxRoomWait)
	defer cancel()
	return b.grow(ctx, sizeBytes, sizeBytes) == nil
}

// CopyPart implements ufs.Uploader.
func (s *Store) CopyPart(ctx context.Context, u ufs.Upload, number int, e ufs.Extent) (string, error) {
	upload, _, err := s.resume(ctx, u)
	if err == nil {
		err = s.begin(ctx, opCopyFrom, e.Path)
	}
	if err != nil {
		return "", err
	}

	var part Part
	if !s.abilities.noPartCopies.Load() {
		part, err = s.copyExtent(ctx, upload, number, e)
	}
	if s.abilities.noPartCopies.Load() {
		return "", dfs.Errorf(dfs.UnsupportedFeature, opCopyFrom, e.Path, "%v", ErrNoPartCopies)
	}
	return part.ETag, err
}

// AbortUpload implements ufs.Uploader.
func (s *Store) AbortUpload(ctx context.Context, u ufs.Upload) error {
	upload, _, err := s.resume(ctx, u)
	if err != nil {
		return err
	}
	return s.convert(upload.Abort(ctx), "abort the upload to", s.key(u.Path))
}

// completing makes a new writer complete an upload.
func (w *writer) completing(c ufs.Completion) (ufs.Writer, error) {
	upload, id, err := w.s.resume(w.ctx, ufs.Upload{Path: w.path, ID: c.ID})
	if err != nil {
		return nil, err
	}

	w.use(w.ctx, callersUpload{upload, c.Overwrite})
	w.replaces, w.encryption = id.Replaces, id.Encryption
	w.parts, w.sealed = c.Parts, true
	for _, part := range c.Parts {
		w.size += part.Size
		w.ends = append(w.ends, w.size)
	}
	return w, nil
}

// callersUpload is the upload of a ufs.Completion.
type callersUpload struct {
	Upload
	overwrite bool
}

// Complete relies on the check that precedes the completion of every upload.
func (u callersUpload) Complete(ctx context.Context, parts []Part, c ufs.Condition) (string, error) {
	if u.overwrite {
		c = ufs.Condition{}
	}
	return u.Upload.Complete(ctx, parts, c)
}

// Abort does nothing, so that the owner can complete the upload on another condition.
func (callersUpload) Abort(context.Context) error { return nil }
