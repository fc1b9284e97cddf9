package azure

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"time"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/streaming"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/blob"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/blockblob"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/flow"
	"github.com/forebay/forebay/system/ufs/objectstore"
)

func conditions(exclusive bool) *blob.AccessConditions {
	if !exclusive {
		return nil
	}
	return &blob.AccessConditions{
		ModifiedAccessConditions: &blob.ModifiedAccessConditions{IfNoneMatch: new(azcore.ETagAny)},
	}
}

func (b *bucket) Put(ctx context.Context, key string, data []byte, exclusive bool) (string, error) {
	if b.readOnly != nil {
		return "", b.readOnly
	}
	r, err := b.client.NewBlockBlobClient(key).Upload(ctx, streaming.NopCloser(bytes.NewReader(data)),
		&blockblob.UploadOptions{Tier: b.tier, CPKScopeInfo: b.scope, AccessConditions: conditions(exclusive)})
	return versionOf(r.ETag), err
}

// upload stages blocks of a blob. Their IDs are unique, so two uploads never mix their data. When
// one completes, Azure discards the blocks of the others, which then fail.
type upload struct {
	*bucket
	blob      *blockblob.Client
	id        string
	exclusive bool
}

func (b *bucket) NewUpload(_ context.Context, key string, exclusive bool) (objectstore.Upload, error) {
	return upload{b, b.client.NewBlockBlobClient(key), rand.Text(), exclusive}, b.readOnly
}

func (u upload) PutPart(ctx context.Context, number int, data []byte) (objectstore.Part, error) {
	id := base64.StdEncoding.EncodeToString(fmt.Appendf(nil, "%s-%09d", u.id, number))
	_, err := u.blob.StageBlock(ctx, id, streaming.NopCloser(bytes.NewReader(data)),
		&blockblob.StageBlockOptions{CPKScopeInfo: u.scope})
	return objectstore.Part{Number: number, ETag: id}, err
}

// Complete may be refused because an earlier request has completed the upload and its reply was
// lost. It then succeeds if the blob consists of this upload's blocks.
func (u upload) Complete(ctx context.Context, parts []objectstore.Part) (string, error) {
	ids := make([]string, len(parts))
	for i, part := range parts {
		ids[i] = part.ETag
	}

	r, err := u.blob.CommitBlockList(ctx, ids, &blockblob.CommitBlockListOptions{
		Tier: u.tier, CPKScopeInfo: u.scope, AccessConditions: conditions(u.exclusive),
	})
	if err == nil || objectstore.IsTransient(u, err) {
		return versionOf(r.ETag), err
	}

	list, listErr := u.blob.GetBlockList(ctx, blockblob.BlockListTypeCommitted, nil)
	if blocks := list.CommittedBlocks; len(blocks) == len(ids) && valueOf(blocks[0].Name) == ids[0] {
		return versionOf(list.ETag), nil
	} else if objectstore.IsTransient(u, listErr) {
		return "", listErr
	}
	return "", err
}

// Abort does nothing. Azure has no request for it, and discards the blocks after a week.
func (upload) Abort(context.Context) error { return nil }

var copyBackoff = flow.Backoff{Base: 20 * time.Millisecond, Max: time.Second}

// Copy keeps the blob's tier, content headers, metadata and tags. Within an account, Azure
// normally finishes a copy before it responds.
func (b *bucket) Copy(ctx context.Context, source objectstore.Object, to string, exclusive bool) error {
	if b.readOnly != nil {
		return b.readOnly
	}

	from, target := b.client.NewBlobClient(source.Key), b.client.NewBlobClient(to)
	o := &blob.StartCopyFromURLOptions{
		AccessConditions: conditions(exclusive),
		SourceModifiedAccessConditions: &blob.SourceModifiedAccessConditions{
			SourceIfMatch: new(azcore.ETag(`"` + source.Version + `"`)),
		},
	}

	properties := source.DriverMetadata.(blob.GetPropertiesResponse)
	if valueOf(properties.AccessTier) == string(blob.AccessTierArchive) {
		return dfs.Errorf(dfs.UnsupportedFeature, "", "", "the blob is archived: rehydrate it first")
	} else if properties.AccessTier != nil && !valueOf(properties.AccessTierInferred) {
		o.Tier = new(blob.AccessTier(*properties.AccessTier))
	}

	if valueOf(properties.TagCount) > 0 {
		tags, err := from.GetTags(ctx, nil)
		if err != nil {
			return err
		}
		o.BlobTags = map[string]string{}
		for _, tag := range tags.BlobTagSet {
			o.BlobTags[valueOf(tag.Key)] = valueOf(tag.Value)
		}
	}

	started, err := target.StartCopyFromURL(ctx, from.URL(), o)
	status := valueOf(started.CopyStatus)
	for attempt := 1; err == nil && status == blob.CopyStatusTypePending; attempt++ {
		var now blob.GetPropertiesResponse
		if err = copyBackoff.Wait(ctx, b.h, attempt); err == nil {
			now, err = target.GetProperties(ctx, nil)
		}
		status = valueOf(now.CopyStatus)
		if valueOf(now.CopyID) != valueOf(started.CopyID) {
			status = "overwritten"
		}
	}

	if err == nil && status != blob.CopyStatusTypeSuccess {
		return dfs.Errorf(dfs.UnderStore, "", "", "the copy to %q has the status %q: try again", to, status)
	}
	return err
}
