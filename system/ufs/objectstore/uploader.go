package objectstore

import (
	"cmp"
	"context"
	"encoding/json"
	"io"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/ufs"
)

// This file implements ufs.Uploader, for a bucket that is an UploadResumer.

// checksummedShare is the largest part of the process's memory in which a part waits for its
// checksum. A larger one is sent without.
const checksummedShare = 16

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

	if part.Size > host.MemoryBytes(s.h)/checksummedShare {
		part, err = upload.StreamPart(ctx, part.Number, r, part.Size)
		return part.ETag, s.convert(err, "write", s.key(u.Path))
	}

	capacity := part.Size
	if capacity > s.cfg.PartBytes/4 { // Such a buffer is reused.
		capacity = max(capacity, s.cfg.PartBytes)
	}

	buffer := &partBuffer{s: s}
	defer buffer.unreserve()
	if err := buffer.grow(ctx, capacity, capacity); err != nil {
		return "", dfs.Wrap(err, "write", u.Path)
	}

	sent := buffer.reserved.Sending() // The part ends whatever other writers do, so they must wait for it.
	defer sent()

	data := buffer.data[:part.Size]
	if _, err := io.ReadFull(r, data); err != nil {
		return "", dfs.Wrap(err, "write", u.Path)
	}

	part, err = upload.PutPart(ctx, part.Number, PartOf(data))
	if err == nil {
		buffer.recycle()
	}
	return part.ETag, s.convert(err, "write", s.key(u.Path))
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
