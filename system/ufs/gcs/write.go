package gcs

import (
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"hash/crc32"
	"io"
	"strings"

	"google.golang.org/api/googleapi"
	"google.golang.org/api/storage/v1"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs/objectstore"
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// insert writes an object. With a chunkBytes other than 0, it uses a resumable upload.
func (b *bucket) insert(
	ctx context.Context, key string, data io.Reader, chunkBytes int, exclusive bool,
) (version string, err error) {
	o := &storage.Object{Name: key, StorageClass: b.storageClass}
	sum := crc32.New(castagnoli)
	call := b.objects.Insert(b.name, o).Context(ctx).
		Media(io.TeeReader(data, sum), googleapi.ChunkSize(chunkBytes), googleapi.EnableAutoChecksum(),
			googleapi.ContentType("application/octet-stream"))
	if exclusive {
		call.IfGenerationMatch(0)
	}
	if b.kmsKey != "" {
		call.KmsKeyName(b.kmsKey)
	}
	if chunkBytes > 0 {
		call.WithRetry(nil, func(err error) bool { return objectstore.IsTransient(b, err) })
	}

	o, err = call.Do(b.payer...)
	if err != nil {
		return "", err
	}

	if o.Crc32c != "" && o.Crc32c != base64.StdEncoding.EncodeToString(sum.Sum(nil)) { // GCS itself rejects a mismatch.
		_ = b.objects.Delete(b.name, o.Name).Context(ctx).IfGenerationMatch(o.Generation).Do(b.payer...)
		return "", dfs.Errorf(dfs.UnderStore, "", "",
			"the stored object's checksum does not match the data sent: write the file again")
	}
	return versionOf(o.Generation), nil
}

func (b *bucket) Put(ctx context.Context, key string, data []byte, exclusive bool) (string, error) {
	return b.insert(ctx, key, bytes.NewReader(data), 0, exclusive)
}

// upload is a resumable upload, which reads from a pipe. The library repeats its requests, and
// cannot continue after it has given up. So no error of an upload is Unavailable.
type upload struct {
	pipe   *io.PipeWriter
	cancel context.CancelFunc

	done    chan struct{} // closed when version and err are set
	version string
	err     error
}

func (b *bucket) NewUpload(ctx context.Context, key string, exclusive bool) (objectstore.Upload, error) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	r, w := io.Pipe()
	u := &upload{pipe: w, cancel: cancel, done: make(chan struct{})}
	context.AfterFunc(ctx, func() { w.CloseWithError(dfs.Errorf(dfs.Canceled, "", "", "the upload was aborted")) })

	go func() {
		defer cancel()
		u.version, u.err = b.insert(ctx, key, r, int(b.PartBytes), exclusive)
		if objectstore.IsTransient(b, u.err) {
			_, detail := objectstore.Classify(b, u.err)
			u.err = dfs.Errorf(dfs.UnderStore, "", "", "the upload cannot continue, so write the file again: %s",
				detail)
		}
		close(u.done)
	}()
	return u, nil
}

func (u *upload) PutPart(ctx context.Context, number int, data []byte) (objectstore.Part, error) {
	defer context.AfterFunc(ctx, u.cancel)()
	_, err := u.pipe.Write(data)
	if err != nil {
		<-u.done
		err = cmp.Or(u.err, err)
	}
	return objectstore.Part{Number: number}, err
}

func (u *upload) Complete(ctx context.Context, _ []objectstore.Part) (string, error) {
	defer context.AfterFunc(ctx, u.cancel)()
	_ = u.pipe.Close() // It always succeeds, and does not undo an abort.
	<-u.done
	return u.version, u.err
}

func (u *upload) Abort(context.Context) error {
	u.cancel()
	return nil
}

// Copy keeps the object's storage class, encryption key, content headers and metadata.
func (b *bucket) Copy(ctx context.Context, source objectstore.Object, to string, exclusive bool) error {
	o := source.DriverMetadata.(*storage.Object)
	call := b.objects.Rewrite(b.name, source.Key, b.name, to, &storage.Object{
		ContentType: o.ContentType, ContentEncoding: o.ContentEncoding, ContentLanguage: o.ContentLanguage,
		ContentDisposition: o.ContentDisposition, CacheControl: o.CacheControl, CustomTime: o.CustomTime,
		Metadata: o.Metadata, StorageClass: o.StorageClass,
	}).Context(ctx).IfSourceGenerationMatch(o.Generation)

	if exclusive {
		call.IfGenerationMatch(0)
	}
	if key, _, _ := strings.Cut(o.KmsKeyName, "/cryptoKeyVersions/"); key != "" {
		call.DestinationKmsKeyName(key)
	}

	for { // A large object takes several requests.
		r, err := call.Do(b.payer...)
		if err != nil || r.Done {
			return err
		} else if r.RewriteToken == "" {
			return dfs.Errorf(dfs.UnderStore, "", "",
				"the server has neither finished the copy nor said how to continue it")
		}
		call.RewriteToken(r.RewriteToken)
	}
}
