package s3

import (
	"context"
	"io"

	"github.com/minio/minio-go/v7"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs/objectstore"
)

// resumedUpload is an upload whose owner is a gateway's client.
type resumedUpload struct{ upload }

var _ objectstore.UploadResumer = (*bucket)(nil)

func (b *bucket) ResumeUpload(key, id string) objectstore.ResumedUpload {
	return resumedUpload{upload{b, key, id}}
}

func (u resumedUpload) PutPart(ctx context.Context, number int, data *objectstore.PartData) (objectstore.Part, error) {
	part, err := u.upload.PutPart(ctx, number, data)
	return part, explainMissingUpload(err)
}

func (u resumedUpload) StreamPart(
	ctx context.Context, number int, r io.Reader, sizeBytes int64,
) (objectstore.Part, error) {
	o := minio.PutObjectPartOptions{DisableContentSha256: true}
	part, err := u.once.PutObjectPart(ctx, u.name, u.key, u.id, number, r, sizeBytes, o)
	return objectstore.Part{Number: number, ETag: part.ETag}, explainMissingUpload(err)
}

// explainMissingUpload returns NotFound if the server no longer has the upload.
func explainMissingUpload(err error) error {
	if minio.ToErrorResponse(err).Code == "NoSuchUpload" {
		return &dfs.Error{Kind: dfs.NotFound, Op: "write a part", Detail: "the server has dropped the upload", Err: err}
	}
	return err
}
