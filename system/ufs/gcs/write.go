package gcs

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/base64"
	"hash/crc32"
	"io"
	"net/http"
	"strconv"
	"strings"

	"google.golang.org/api/googleapi"
	"google.golang.org/api/storage/v1"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/objectstore"
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// generationFor returns the value of ifGenerationMatch that expresses c, or false if c is no
// condition.
func generationFor(c ufs.Condition) (int64, bool) {
	if c.Fingerprint == "" {
		return 0, c.Absent
	}
	if generation, err := strconv.ParseInt(c.Fingerprint, 10, 64); err == nil && generation > 0 {
		return generation, true
	}
	return 1, true // Generations are timestamps, so no object has this one.
}

// insert writes an object. With a chunkBytes other than 0, it uses a resumable upload.
func (b *bucket) insert(
	ctx context.Context, name string, p dfs.Properties, data io.Reader, chunkBytes int, c ufs.Condition,
) (*storage.Object, error) {
	o, kmsKey := b.newObject(name, p)
	sum := crc32.New(castagnoli)
	call := b.objects.Insert(b.name, o).Context(ctx).
		Media(io.TeeReader(data, sum), googleapi.ChunkSize(chunkBytes), googleapi.EnableAutoChecksum(),
			googleapi.ContentType(cmp.Or(o.ContentType, "application/octet-stream")))
	if generation, ok := generationFor(c); ok {
		call.IfGenerationMatch(generation)
	}
	if kmsKey != "" {
		call.KmsKeyName(kmsKey)
	}
	if chunkBytes > 0 {
		call.WithRetry(nil, func(err error) bool { return objectstore.IsTransient(b, err) })
	}

	o, err := call.Do(b.payer...)
	if err != nil {
		return nil, err
	}

	if o.Crc32c != "" && o.Crc32c != base64.StdEncoding.EncodeToString(sum.Sum(nil)) { // GCS itself rejects a mismatch.
		_ = b.objects.Delete(b.name, o.Name).Context(ctx).IfGenerationMatch(o.Generation).Do(b.payer...)
		return nil, dfs.Errorf(dfs.UnderStore, "", "",
			"the stored object's checksum does not match the data sent: write the file again")
	}
	return o, nil
}

func (b *bucket) Put(ctx context.Context, key string, body *objectstore.Body, c ufs.Condition) (string, error) {
	o, err := b.insert(ctx, key, body.Properties, bytes.NewReader(body.Data), 0, c)
	if err != nil {
		return "", markNotApplied(err)
	}
	return versionOf(o.Generation), nil
}

// upload is a resumable upload, which reads from a pipe. The library repeats its requests, and
// cannot continue after it has given up. So no error of the transfer is Unavailable.
//
// GCS takes the condition of a resumable upload at its start, before the condition is known. So the
// data goes to a hidden object, from which Complete composes the final one. That copies no data.
type upload struct {
	*bucket
	key, hiddenKey string
	properties     dfs.Properties
	pipe           *io.PipeWriter
	cancel         context.CancelFunc

	done   chan struct{} // closed when hidden and err are set
	hidden *storage.Object
	err    error
}

func (b *bucket) NewUpload(ctx context.Context, key string, p dfs.Properties) (objectstore.Upload, error) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	r, w := io.Pipe()
	u := &upload{
		bucket: b, key: key, hiddenKey: ufs.Join(b.prefix, objectstore.DataPrefix+strings.ToLower(rand.Text())),
		properties: p, pipe: w, cancel: cancel, done: make(chan struct{}),
	}
	context.AfterFunc(ctx, func() { w.CloseWithError(dfs.Errorf(dfs.Canceled, "", "", "the upload was aborted")) })

	b.h.Go("gcs-upload", func() {
		defer cancel()
		u.hidden, u.err = b.insert(ctx, u.hiddenKey, dfs.Properties{Storage: p.Storage}, r, int(b.PartBytes),
			ufs.Condition{})
		if objectstore.IsTransient(b, u.err) {
			_, detail := objectstore.Classify(b, u.err)
			u.err = dfs.Errorf(dfs.UnderStore, "", "", "the upload cannot continue, so write the file again: %s",
				detail)
		}
		close(u.done)
	})
	return u, nil
}

func (u *upload) PutPart(ctx context.Context, number int, data *objectstore.PartData) (objectstore.Part, error) {
	defer context.AfterFunc(ctx, u.cancel)()
	_, err := io.Copy(u.pipe, data.Body())
	if err != nil {
		_ = u.pipe.CloseWithError(err) // The part may be unreadable. It always succeeds.
		<-u.done
		err = cmp.Or(u.err, err)
	}
	return objectstore.Part{Number: number}, err
}

func (u *upload) Prepare(ctx context.Context, _ []objectstore.Part) (string, error) {
	defer context.AfterFunc(ctx, u.cancel)()
	_ = u.pipe.Close() // It always succeeds, and does not undo an abort.
	<-u.done
	return "", u.err
}

// Complete has the server delete the hidden object. A separate deletion would be billed as an early
// one in the colder classes, and would leave a soft-deleted copy.
func (u *upload) Complete(ctx context.Context, _ []objectstore.Part, c ufs.Condition) (string, error) {
	o, err := u.compose(ctx, c, true)
	if statusOf(err) == http.StatusForbidden { // A role or a retention policy may forbid only the deletion.
		o, err = u.compose(ctx, c, false)
	}

	if statusOf(err) == http.StatusNotFound {
		return "", dfs.Errorf(dfs.UnderStore, "", "", "the upload's temporary object is gone: write the file again")
	} else if err != nil {
		return "", markNotApplied(err)
	}

	// The response does not say whether the server has deleted it, and this request is free. If it
	// fails, a sweep deletes the object.
	_ = u.deleteHidden(ctx)
	return versionOf(o.Generation), nil
}

func (u *upload) compose(ctx context.Context, c ufs.Condition, deleteSource bool) (*storage.Object, error) {
	destination, kmsKey := u.newObject(u.key, u.properties)
	call := objectstore.Latest(u.bucket).objects.Compose(u.name, u.key, &storage.ComposeRequest{
		Destination:         destination,
		SourceObjects:       []*storage.ComposeRequestSourceObjects{{Name: u.hiddenKey}},
		DeleteSourceObjects: deleteSource,
	}).Context(ctx)
	if generation, ok := generationFor(c); ok {
		call.IfGenerationMatch(generation)
	}
	if kmsKey != "" {
		call.KmsKeyName(kmsKey)
	}
	return call.Do(u.payer...)
}

// IsPublishedAs reports whether o has the size and the checksum of the uploaded data.
func (u *upload) IsPublishedAs(ctx context.Context, _ []objectstore.Part, o objectstore.Object) (bool, error) {
	found := o.DriverMetadata.(*storage.Object)
	own := found.Size == u.hidden.Size && found.Crc32c == u.hidden.Crc32c
	if own {
		_ = u.deleteHidden(ctx) // If this fails, a sweep deletes the object.
	}
	return own, nil
}

func (u *upload) Abort(ctx context.Context) error {
	u.cancel()
	<-u.done
	return u.deleteHidden(ctx)
}

// deleteHidden names the generation, so that a bucket with versions does not keep it.
func (u *upload) deleteHidden(ctx context.Context) error {
	call := objectstore.Latest(u.bucket).objects.Delete(u.name, u.hiddenKey).Context(ctx)
	if u.hidden != nil {
		call.Generation(u.hidden.Generation)
	}
	if err := call.Do(u.payer...); statusOf(err) != http.StatusNotFound {
		return err
	}
	return nil
}

// Copy keeps the object's storage class, encryption key, content headers and metadata.
func (b *bucket) Copy(ctx context.Context, source objectstore.Object, to string, c ufs.Condition) (string, error) {
	o := source.DriverMetadata.(*storage.Object)
	call := b.objects.Rewrite(b.name, source.Key, b.name, to, &storage.Object{
		ContentType: o.ContentType, ContentEncoding: o.ContentEncoding, ContentLanguage: o.ContentLanguage,
		ContentDisposition: o.ContentDisposition, CacheControl: o.CacheControl, CustomTime: o.CustomTime,
		Metadata: o.Metadata, StorageClass: o.StorageClass,
	}).Context(ctx).IfSourceGenerationMatch(o.Generation)

	if generation, ok := generationFor(c); ok {
		call.IfGenerationMatch(generation)
	}
	if key := objectstore.KeepEncryption(b.propertiesOf(o).Storage, source.Replaces).Key; key != "" {
		call.DestinationKmsKeyName(key)
	}

	for { // A large object takes several requests.
		r, err := call.Do(b.payer...)
		if err != nil {
			return "", markNotApplied(err)
		} else if r.Done && r.Resource != nil {
			return versionOf(r.Resource.Generation), nil
		} else if r.RewriteToken == "" {
			return "", dfs.Errorf(dfs.UnderStore, "", "",
				"the server has neither finished the copy nor said how to continue it")
		}
		call.RewriteToken(r.RewriteToken)
	}
}
