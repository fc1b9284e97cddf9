package azure

import (
	"bytes"
	"context"
	"crypto/md5"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"time"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/policy"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/streaming"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/blob"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/blockblob"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/flow"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/objectstore"
)

func conditions(c ufs.Condition) *blob.AccessConditions {
	var modified blob.ModifiedAccessConditions
	if c.Absent {
		modified.IfNoneMatch = new(azcore.ETagAny)
	} else if c.Fingerprint != "" {
		modified.IfMatch = new(azcore.ETag(`"` + c.Fingerprint + `"`))
	}
	return &blob.AccessConditions{ModifiedAccessConditions: &modified}
}

// withoutRetries keeps the SDK from repeating a request that may have taken effect.
func withoutRetries(ctx context.Context) context.Context {
	return policy.WithRetryOptions(ctx, policy.RetryOptions{MaxRetries: -1})
}

func (b *bucket) Put(ctx context.Context, key string, body *objectstore.Body, c ufs.Condition) (string, error) {
	if b.readOnly != nil {
		return "", b.readOnly
	}

	p := b.blobPropertiesFor(body.Properties)
	content := streaming.NopCloser(bytes.NewReader(body.Data))
	r, err := b.client.NewBlockBlobClient(key).Upload(withoutRetries(ctx), content,
		&blockblob.UploadOptions{
			HTTPHeaders: p.headers, Metadata: p.metadata, Tags: p.tags, Tier: p.tier, CPKScopeInfo: p.scope,
			AccessConditions:        conditions(c),
			TransactionalValidation: blob.TransferValidationTypeMD5(body.MD5()),
		})
	return versionOf(r.ETag), err
}

// upload stages blocks of a blob. Their IDs are unique, so two uploads never mix their data. When
// one completes, Azure discards the blocks of the others, which then fail.
type upload struct {
	*bucket
	blobProperties
	key string
	id  string
}

func (b *bucket) NewUpload(_ context.Context, key string, p dfs.Properties) (objectstore.Upload, error) {
	return upload{b, b.blobPropertiesFor(p), key, rand.Text()}, b.readOnly
}

// blob returns a client with the newest credentials.
func (u upload) blob() *blockblob.Client {
	return objectstore.Latest(u.bucket).client.NewBlockBlobClient(u.key)
}

func (u upload) PutPart(ctx context.Context, number int, data []byte) (objectstore.Part, error) {
	id := base64.StdEncoding.EncodeToString(fmt.Appendf(nil, "%s-%09d", u.id, number))
	sum := md5.Sum(data)
	_, err := u.blob().StageBlock(ctx, id, streaming.NopCloser(bytes.NewReader(data)),
		&blockblob.StageBlockOptions{
			CPKScopeInfo: u.scope, TransactionalValidation: blob.TransferValidationTypeMD5(sum[:]),
		})
	return objectstore.Part{Number: number, ETag: id}, err
}

func (upload) Prepare(context.Context, []objectstore.Part) (string, error) { return "", nil }

func (u upload) Complete(ctx context.Context, parts []objectstore.Part, c ufs.Condition) (string, error) {
	ids := make([]string, len(parts))
	for i, part := range parts {
		ids[i] = part.ETag
	}

	r, err := u.blob().CommitBlockList(withoutRetries(ctx), ids, &blockblob.CommitBlockListOptions{
		HTTPHeaders: u.headers, Metadata: u.metadata, Tags: u.tags, Tier: u.tier, CPKScopeInfo: u.scope,
		AccessConditions: conditions(c),
	})
	return versionOf(r.ETag), err
}

// IsPublishedAs reports whether the blob consists of this upload's blocks.
func (u upload) IsPublishedAs(ctx context.Context, parts []objectstore.Part, o objectstore.Object) (bool, error) {
	list, err := u.blob().GetBlockList(ctx, blockblob.BlockListTypeCommitted, nil)
	blocks := list.CommittedBlocks
	own := len(blocks) == len(parts) && valueOf(blocks[0].Name) == parts[0].ETag
	return own && versionOf(list.ETag) == o.Version, err
}

// Abort does nothing. Azure has no request for it, and discards the blocks after a week.
func (upload) Abort(context.Context) error { return nil }

var copyBackoff = flow.Backoff{Base: 20 * time.Millisecond, Max: time.Second}

// Copy keeps the blob's tier, encryption scope, content headers, metadata and tags. Within an
// account, Azure normally finishes a copy before it responds.
func (b *bucket) Copy(ctx context.Context, source objectstore.Object, to string, c ufs.Condition) (string, error) {
	if b.readOnly != nil {
		return "", b.readOnly
	}

	from, target := b.client.NewBlobClient(source.Key), b.client.NewBlobClient(to)
	o := &blob.StartCopyFromURLOptions{
		AccessConditions: conditions(c),
		SourceModifiedAccessConditions: &blob.SourceModifiedAccessConditions{
			SourceIfMatch: new(azcore.ETag(`"` + source.Version + `"`)),
		},
	}

	properties := source.DriverMetadata.(blob.GetPropertiesResponse)
	if valueOf(properties.AccessTier) == string(blob.AccessTierArchive) {
		return "", dfs.Errorf(dfs.UnsupportedFeature, "", "", "the blob is archived: rehydrate it first")
	} else if properties.AccessTier != nil && !valueOf(properties.AccessTierInferred) {
		o.Tier = new(blob.AccessTier(*properties.AccessTier))
	}

	if valueOf(properties.TagCount) > 0 {
		tags, err := from.GetTags(ctx, nil)
		if err != nil {
			return "", err
		}
		o.BlobTags = map[string]string{}
		for _, tag := range tags.BlobTagSet {
			o.BlobTags[valueOf(tag.Key)] = valueOf(tag.Value)
		}
	}

	kept := *b.propertiesOf(properties)
	kept.Storage = objectstore.KeepEncryption(kept.Storage, source.Replaces)
	kept.Tags = o.BlobTags
	if kept.Storage.Key != "" {
		return b.rewrite(ctx, source, to, kept, c)
	}

	started, err := target.StartCopyFromURL(withoutRetries(ctx), from.URL(), o)
	status := valueOf(started.CopyStatus)
	etag := started.ETag
	for attempt := 1; err == nil && status == blob.CopyStatusTypePending; attempt++ {
		var now blob.GetPropertiesResponse
		if err = copyBackoff.Wait(ctx, b.h, attempt); err == nil {
			now, err = target.GetProperties(ctx, nil)
		}
		status = valueOf(now.CopyStatus)
		etag = now.ETag
		if valueOf(now.CopyID) != valueOf(started.CopyID) {
			status = "overwritten"
		}
	}

	if err == nil && status != blob.CopyStatusTypeSuccess {
		return "", dfs.Errorf(dfs.UnderStore, "", "", "the copy to %q has the status %q: try again", to, status)
	}
	return versionOf(etag), err
}

// rewrite downloads source and uploads it with the properties p. Unlike a copy in the server, that
// can choose the encryption scope.
func (b *bucket) rewrite(
	ctx context.Context, source objectstore.Object, to string, p dfs.Properties, c ufs.Condition,
) (string, error) {
	content, err := b.client.NewBlobClient(source.Key).DownloadStream(ctx,
		&blob.DownloadStreamOptions{AccessConditions: conditions(ufs.Condition{Fingerprint: source.Version})})
	if err != nil {
		return "", err
	}
	defer func() { _ = content.Body.Close() }()

	o := b.blobPropertiesFor(p)
	r, err := b.client.NewBlockBlobClient(to).UploadStream(withoutRetries(ctx), content.Body,
		&blockblob.UploadStreamOptions{
			BlockSize: objectstore.DefaultPartBytes, AccessConditions: conditions(c),
			HTTPHeaders: o.headers, Metadata: o.metadata, Tags: o.tags, AccessTier: o.tier, CPKScopeInfo: o.scope,
		})
	return versionOf(r.ETag), err
}
