package s3api

import (
	"cmp"
	"crypto/md5"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"iter"
	"strings"
	"time"

	"github.com/versity/versitygw/s3err"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/gateway/internal/object"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

// This file passes an upload on to an S3 under store. Workers send its parts, and each has a record in
// the journal. The completion is a write like any other, whose commit completes the store's upload.

// passedUpload names the under store's upload. Clients never see it.
type passedUpload struct {
	Mount uint64 `json:"mount"`
	Path  string `json:"path"`
	ID    string `json:"id"`
}

func (p *passedUpload) message() *proto.StoreUpload {
	return &proto.StoreUpload{MountId: p.Mount, UfsPath: p.Path, Id: p.ID}
}

// partKey returns the key of the record of a part. Those of an upload sort by number.
func (u upload) partKey(number int) string { return fmt.Sprintf("%s/%05d", u.ID, number) }

// createPassed begins u in the under store of target, and records it. It returns UnsupportedFeature
// if the parts must be files.
func (r *request) createPassed(u upload, target dfs.Path) error {
	if r.WriteType == dfs.WriteMustCache {
		return ufs.ErrNoUploads(string(target))
	}

	// A trial write shows that the caller may write the object, and where that will be.
	trial, err := r.c.Create(r.ctx, string(target), client.WithAtomic(), client.WithOverwrite(),
		client.WithImplicitParents(), client.WithWriteType(dfs.WriteThrough))
	if err != nil {
		return err
	}

	status := trial.Status()
	trial.Abort()
	if status.ObjectStore != "s3" {
		return ufs.ErrNoUploads(string(target))
	}

	begun, err := r.passed.Begin(r.ctx, status, u.Properties)
	if err != nil {
		return err
	}

	u.Passed = &passedUpload{begun.MountId, begun.UfsPath, begun.Id}
	if err := r.uploads.Put(r.ctx, u.recordKey(), encode(u)); err != nil {
		_ = r.removeUpload(u) // It has no parts, so it costs nothing if it remains.
		return err
	}
	return nil
}

// passPart sends the data of d as the part p of u, and records it.
func (r *request) passPart(u upload, p part, d *digest) (part, error) {
	header := &proto.PartHeader{Upload: u.Passed.message(), Number: int32(p.Number), Length: p.Size}
	stored, err := r.passed.PutPart(r.ctx, header, d)
	if err != nil {
		return p, err
	}

	p.ETag, p.Checksum = d.etag(), d.checksum()
	return r.recordPart(u, p, stored)
}

// copyPassedPart has the under store copy source into the part p of u, and records it.
func (r *request) copyPassedPart(u upload, p part, source client.Source) (part, error) {
	stored, err := r.passed.CopyPart(r.ctx, u.Passed.message(), int32(p.Number), source)
	if err != nil {
		return p, err
	}

	// The ETag of the object is computed from those of its parts, which must look like MD5 hashes.
	sum, err := hex.DecodeString(strings.Trim(stored.Etag, `"`))
	if err != nil || len(sum) != md5.Size {
		sum = new(md5.Sum([]byte(stored.Etag)))[:]
	}
	p.ETag = fmt.Sprintf(`"%x"`, sum)
	return r.recordPart(u, p, stored)
}

// recordPart records that the under store has p. If two requests send one part at once, the store may
// keep the other. It then refuses the completion, which names the recorded one.
func (r *request) recordPart(u upload, p part, stored *proto.UploadedPart) (part, error) {
	p.StoreETag, p.Written = stored.Etag, time.Now().UTC()
	return p, r.passedParts.Put(r.ctx, u.partKey(p.Number), encode(p))
}

// partRecords is request.parts for an upload that is passed on.
func (b *store) partRecords(u upload, after int) iter.Seq2[part, error] {
	return func(yield func(part, error) bool) {
		for record, err := range b.passedParts.List(b.ctx, u.ID+"/", u.partKey(min(after, maxParts)+1)) {
			var p part
			if err == nil {
				err = json.Unmarshal(record.Value, &p)
			}
			if !yield(p, err) || err != nil {
				return
			}
		}
	}
}

// completePassed completes the under store's upload with put, and removes its records.
func (r *request) completePassed(u upload, put object.Put, parts []part, c conditions) (*dfs.FileStatus, error) {
	completion := &proto.UploadCompletion{Id: u.Passed.ID, Overwrite: c == conditions{}}
	for _, p := range parts {
		completion.Parts = append(completion.Parts,
			&proto.UploadedPart{Number: int32(p.Number), Length: p.Size, Etag: p.StoreETag})
	}

	put.Options = append(put.Options, admin.WithCompletion(completion))
	s, err := r.put(put, c)
	if err != nil { // An earlier request, or this one, may have committed without learning of it.
		if now, statErr := r.c.Stat(r.ctx, string(put.Path)); statErr == nil && metadataOf(now).Upload == u.ID {
			_ = r.removePassedRecords(u) // Otherwise they expire.
			return nil, errCompleted
		}
	}

	switch dropped := dfs.IsKind(err, dfs.DataLost); {
	case dropped && completion.Overwrite:
		return nil, s3err.GetNoSuchUploadErr(u.ID)
	case dropped: // As at Amazon, another write may have ended it.
		return nil, dfs.Errorf(dfs.Incomplete, "complete the upload to", u.Key, "%s", dfs.DetailOf(err))
	case err != nil:
		return nil, err
	}

	if err := r.removePassedRecords(u); err != nil {
		r.Log.Warn("cannot remove the records of a completed upload; they will expire", "key", u.Key, "error", err)
	}
	return s, nil
}

// removePassedRecords removes the record of u, and then those of its parts.
func (b *store) removePassedRecords(u upload) error {
	if err := b.removeRecord(u); err != nil {
		return err
	}

	var keys []string
	for p, err := range b.partRecords(u, 0) {
		if err != nil {
			return err
		}
		keys = append(keys, u.partKey(p.Number))
	}

	errs := make([]error, len(keys))
	forEach(keys, func(i int, key string) {
		if err := b.passedParts.Remove(b.ctx, key); !dfs.IsKind(err, dfs.NotFound) {
			errs[i] = err
		}
	})
	return cmp.Or(errs...)
}

// expirePassedParts removes the records of parts that have outlived their upload, as after a crash.
// IDs sort by time, so those come first. After an error, the next call tries again.
func (b *store) expirePassedParts() {
	limit := uploadID(time.Now().Add(-b.UploadExpiry))
	for record, err := range b.passedParts.List(b.ctx, "", "") {
		if err != nil || string(record.Key) >= limit || b.passedParts.Remove(b.ctx, string(record.Key)) != nil {
			return
		}
	}
}
