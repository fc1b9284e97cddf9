package azure

import (
	"bytes"
	"context"
	"crypto/md5"
	"crypto/rand"
	"encoding/base64"
	"encoding/binary"
	"errors"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/policy"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/streaming"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/blob"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/bloberror"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/blockblob"

	"github.com/forebay/forebay/system/dfs"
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

// publish calls send to create or replace the blob at key on the condition c. The remains of a
// failed copy count as no blob.
func (b *bucket) publish(
	ctx context.Context, key string, c ufs.Condition, send func(context.Context, *blob.AccessConditions) error,
) error {
	err := send(withoutRetries(ctx), conditions(c))
	if c.Absent && isConflict(err) {
		p, _ := b.client.NewBlobClient(key).GetProperties(ctx, nil) // If this fails, the refusal stands.
		if isFailedCopy(p.CopyStatus, p.ContentLength) {
			err = send(withoutRetries(ctx), conditions(ufs.Condition{Fingerprint: versionOf(p.ETag)}))
		}
	}
	return markNotApplied(err)
}

func (b *bucket) Put(ctx context.Context, key string, body *objectstore.Body, c ufs.Condition) (string, error) {
	if err := b.checkWritable(); err != nil {
		return "", err
	}

	p := b.blobPropertiesFor(body.Properties)
	var r blockblob.UploadResponse
	err := b.publish(ctx, key, c, func(ctx context.Context, access *blob.AccessConditions) (err error) {
		r, err = b.client.NewBlockBlobClient(key).Upload(ctx, streaming.NopCloser(bytes.NewReader(body.Data)),
			&blockblob.UploadOptions{
				HTTPHeaders: p.headers, Metadata: p.metadata, Tags: p.tags, Tier: p.tier, CPKScopeInfo: p.scope,
				AccessConditions: access, TransactionalValidation: blob.TransferValidationTypeMD5(body.MD5()),
			})
		return err
	})
	return versionOf(r.ETag), err
}

// Lengths of block IDs. Azure allows at most 64 bytes.
const (
	defaultIDBytes = 36
	minIDBytes     = 4 // Shorter IDs could not keep two uploads apart.
)

// discardRemedy says how to get rid of the blocks of unfinished uploads.
const discardRemedy = "write an empty file of this name first, which discards them"

// upload stages blocks of a blob. Their IDs count up from a random one, so that uploads do not mix
// their data. When one completes, Azure discards the blocks of the others, which then fail.
type upload struct {
	*bucket
	blobProperties
	key    string
	baseID []byte
}

func (b *bucket) NewUpload(ctx context.Context, key string, p dfs.Properties) (objectstore.Upload, error) {
	if err := b.checkWritable(); err != nil {
		return nil, err
	}

	idBytes, err := b.idBytesFor(ctx, key)
	if err != nil {
		return nil, err
	}

	baseID := make([]byte, idBytes)
	_, _ = rand.Read(baseID) // It never fails.
	return upload{b, b.blobPropertiesFor(p), key, baseID}, nil
}

// idBytesFor returns the length of the IDs for new blocks of a blob. Azure requires that of the
// blocks that other uploads have staged, which stay for a week. Only a write of the blob could
// discard them.
func (b *bucket) idBytesFor(ctx context.Context, key string) (int, error) {
	list, err := b.client.NewBlockBlobClient(key).GetBlockList(ctx, blockblob.BlockListTypeUncommitted, nil)
	if objectstore.IsTransient(b, err) {
		return 0, err
	} else if len(list.UncommittedBlocks) == 0 { // The blob may be missing, or the mount may only write.
		return defaultIDBytes, nil
	}

	id, err := base64.StdEncoding.DecodeString(valueOf(list.UncommittedBlocks[0].Name))
	if err != nil || len(id) < minIDBytes {
		return 0, dfs.Errorf(dfs.UnderStore, "", "",
			"another program's unfinished upload has left blocks whose IDs are too short: %s", discardRemedy)
	}
	return len(id), nil
}

// blockID returns the ID of the block for a part.
func (u upload) blockID(number int) string {
	id := bytes.Clone(u.baseID)
	binary.BigEndian.PutUint32(id, binary.BigEndian.Uint32(id)+uint32(number))
	return base64.StdEncoding.EncodeToString(id)
}

// blob returns a client with the newest credentials.
func (u upload) blob() *blockblob.Client {
	return objectstore.Latest(u.bucket).client.NewBlockBlobClient(u.key)
}

func (u upload) PutPart(ctx context.Context, number int, data *objectstore.PartData) (objectstore.Part, error) {
	sum, err := data.Sum(md5.New())
	if err != nil {
		return objectstore.Part{}, err
	}

	id := u.blockID(number)
	_, err = u.blob().StageBlock(ctx, id, streaming.NopCloser(data.Body()),
		&blockblob.StageBlockOptions{
			CPKScopeInfo: u.scope, TransactionalValidation: blob.TransferValidationTypeMD5(sum),
		})
	return objectstore.Part{Number: number, ETag: id}, err
}

func (upload) Prepare(context.Context, []objectstore.Part) (string, error) { return "", nil }

func (u upload) Complete(ctx context.Context, parts []objectstore.Part, c ufs.Condition) (string, error) {
	ids := make([]string, len(parts))
	for i, part := range parts {
		ids[i] = part.ETag
	}

	var r blockblob.CommitBlockListResponse
	latest := objectstore.Latest(u.bucket)
	err := latest.publish(ctx, u.key, c, func(ctx context.Context, access *blob.AccessConditions) (err error) {
		r, err = u.blob().CommitBlockList(ctx, ids, &blockblob.CommitBlockListOptions{
			HTTPHeaders: u.headers, Metadata: u.metadata, Tags: u.tags, Tier: u.tier, CPKScopeInfo: u.scope,
			AccessConditions: access,
		})
		return err
	})
	if bloberror.HasCode(err, bloberror.InvalidBlockList) {
		_, detail, _ := u.Classify(err)
		return "", &dfs.Error{Kind: dfs.Conflict, Detail: detail, Err: errors.Join(err, ufs.ErrCannotMove)}
	}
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
