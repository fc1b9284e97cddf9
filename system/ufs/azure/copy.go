package azure

import (
	"context"
	"errors"
	"io"
	"net/url"
	"time"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/blob"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/flow"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/objectstore"
)

const (
	// maxCopyWait is how long one call waits for a copy in the server. The next call waits again.
	maxCopyWait = 10 * time.Minute
	// partReadTimeout limits the download of one part of a blob that is written again.
	partReadTimeout = 5 * time.Minute
)

var copyBackoff = flow.Backoff{Base: 20 * time.Millisecond, Max: time.Second}

// isUnfinishedCopy reports whether a blob is only the placeholder of a copy that is in progress or
// has failed. The driver treats such a blob as missing. Appends to a placeholder keep its status,
// so one of a failed copy counts only while it is empty.
func isUnfinishedCopy(status *blob.CopyStatusType, sizeBytes *int64) bool {
	return valueOf(status) == blob.CopyStatusTypePending || isFailedCopy(status, sizeBytes)
}

func isFailedCopy(status *blob.CopyStatusType, sizeBytes *int64) bool {
	failed := valueOf(status) == blob.CopyStatusTypeFailed || valueOf(status) == blob.CopyStatusTypeAborted
	return failed && valueOf(sizeBytes) == 0
}

func errUnfinishedCopy() error {
	return dfs.Errorf(dfs.NotFound, "", "", "a copy to the blob is in progress or has failed")
}

// Copy keeps the blob's tier, encryption scope, content headers, metadata and tags. Within an
// account, Azure normally finishes a copy before it responds.
func (b *bucket) Copy(ctx context.Context, source objectstore.Object, to string, c ufs.Condition) (string, error) {
	if err := b.checkWritable(); err != nil {
		return "", err
	}

	properties := source.DriverMetadata.(blob.GetPropertiesResponse)
	if valueOf(properties.AccessTier) == string(blob.AccessTierArchive) {
		return "", dfs.Errorf(dfs.UnsupportedFeature, "", "", "the blob is archived: rehydrate it first")
	}

	kept := *b.propertiesOf(properties)
	kept.Storage = objectstore.KeepEncryption(kept.Storage, source.Replaces)
	if source.TagCount > 0 {
		var err error
		kept.Tags, err = b.Tags(ctx, source.Key)
		if err != nil {
			return "", errors.Join(err, objectstore.ErrNotApplied)
		}
	}

	if kept.Storage.Key != "" {
		return b.rewrite(ctx, source, to, kept, c)
	}
	return b.copyInServer(ctx, source, to, kept, c)
}

// copyInServer copies source, and gives the copy the tier and the tags in p.
func (b *bucket) copyInServer(
	ctx context.Context, source objectstore.Object, to string, p dfs.Properties, c ufs.Condition,
) (string, error) {
	from, target := b.client.NewBlobClient(source.Key), b.client.NewBlobClient(to)
	o := &blob.StartCopyFromURLOptions{
		BlobTags: p.Tags,
		SourceModifiedAccessConditions: &blob.SourceModifiedAccessConditions{
			SourceIfMatch: new(azcore.ETag(`"` + source.Version + `"`)),
		},
	}
	if p.Storage.Class != "" {
		o.Tier = new(blob.AccessTier(p.Storage.Class))
	}

	var started blob.StartCopyFromURLResponse
	err := b.publish(ctx, to, c, func(ctx context.Context, access *blob.AccessConditions) (err error) {
		o.AccessConditions = access
		started, err = target.StartCopyFromURL(ctx, from.URL(), o)
		return err
	})
	switch {
	case err == nil && valueOf(started.CopyStatus) == blob.CopyStatusTypeSuccess:
		return versionOf(started.ETag), nil
	case err == nil:
		return b.awaitCopy(ctx, to, valueOf(started.CopyID))
	case !isConflict(err):
		return "", err
	}

	// The obstacle may be an earlier attempt. That copies the same data, or else Azure fails it.
	now, headErr := target.GetProperties(ctx, nil)
	if objectstore.IsTransient(b, headErr) {
		return "", errors.Join(headErr, objectstore.ErrNotApplied)
	}
	if valueOf(now.CopyStatus) == blob.CopyStatusTypePending && sameBlob(valueOf(now.CopySource), from.URL()) {
		return b.awaitCopy(ctx, to, valueOf(now.CopyID))
	}
	return "", err
}

// sameBlob reports whether two URLs differ at most in their signatures and their escaping.
func sameBlob(first, second string) bool {
	a, errA := url.Parse(first)
	b, errB := url.Parse(second)
	return errA == nil && errB == nil && a.Hostname() == b.Hostname() && a.Path == b.Path &&
		!a.Query().Has("snapshot") && !a.Query().Has("versionid")
}

// awaitCopy waits for the copy with the given ID, and returns the version of its target.
func (b *bucket) awaitCopy(ctx context.Context, to, id string) (string, error) {
	deadline := b.h.Now().Add(maxCopyWait)
	for attempt := 1; b.h.Now().Before(deadline); attempt++ {
		if err := copyBackoff.Wait(ctx, b.h, attempt); err != nil {
			return "", err
		}

		now, err := b.client.NewBlobClient(to).GetProperties(ctx, nil)
		switch status := valueOf(now.CopyStatus); {
		case objectstore.IsTransient(b, err):
			return "", err
		case err != nil:
			_, detail := objectstore.Classify(b, err)
			return "", dfs.Errorf(dfs.UnderStore, "", "", "the copy to %q cannot be followed: %s", to, detail)
		case valueOf(now.CopyID) != id:
			return "", dfs.Errorf(dfs.UnderStore, "", "", "the copy to %q was overwritten: try again", to)
		case status == blob.CopyStatusTypeSuccess:
			return versionOf(now.ETag), nil
		case status != blob.CopyStatusTypePending:
			return "", dfs.Errorf(dfs.UnderStore, "", "", "the copy to %q has the status %q: try again", to, status)
		}
	}
	return "", dfs.Errorf(dfs.Unavailable, "", "", "the server is still copying to %q", to)
}

// rewrite downloads source and uploads it with the properties p. Unlike a copy in the server, that
// can choose the encryption scope.
func (b *bucket) rewrite(
	ctx context.Context, source objectstore.Object, to string, p dfs.Properties, c ufs.Condition,
) (string, error) {
	partBytes := max(b.partBytes, source.Size/maxParts+1)
	buffer := make([]byte, min(source.Size, partBytes))
	if source.Size <= partBytes {
		if err := b.readPart(ctx, source, 0, buffer); err != nil {
			return "", errors.Join(err, objectstore.ErrNotApplied)
		}
		return b.Put(ctx, to, &objectstore.Body{Data: buffer, Properties: p}, c)
	}

	u, err := b.NewUpload(ctx, to, p)
	if err != nil {
		return "", errors.Join(err, objectstore.ErrNotApplied)
	}

	var parts []objectstore.Part
	for offset := int64(0); offset < source.Size; offset += partBytes {
		data := buffer[:min(partBytes, source.Size-offset)]
		if err := b.readPart(ctx, source, offset, data); err != nil {
			return "", errors.Join(err, objectstore.ErrNotApplied)
		}

		part, err := u.PutPart(ctx, len(parts)+1, objectstore.PartOf(data))
		if err != nil {
			return "", errors.Join(err, objectstore.ErrNotApplied)
		}
		parts = append(parts, part)
	}
	return u.Complete(ctx, parts, c)
}

// readPart fills data from source, on the condition that source still has its version.
func (b *bucket) readPart(ctx context.Context, source objectstore.Object, offset int64, data []byte) error {
	ctx, cancel := b.h.WithTimeout(ctx, partReadTimeout)
	defer cancel()

	r, err := b.client.NewBlobClient(source.Key).DownloadStream(ctx, &blob.DownloadStreamOptions{
		Range:            blob.HTTPRange{Offset: offset, Count: int64(len(data))},
		AccessConditions: conditions(ufs.Condition{Fingerprint: source.Version}),
	})
	if err != nil {
		return err
	}
	defer func() { _ = r.Body.Close() }()

	if err := objectstore.CheckRange(valueOf(r.ContentRange), valueOf(r.ContentLength), offset); err != nil {
		return err
	}
	_, err = io.ReadFull(r.Body, data)
	return err
}
