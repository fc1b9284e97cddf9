package s3api

import (
	"cmp"
	"context"
	"crypto/md5"
	"encoding/hex"
	"encoding/json"
	"hash"
	"io"
	"mime"
	"path"
	"reflect"
	"strings"

	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/versity/versitygw/backend"
	"github.com/versity/versitygw/s3api/utils"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/gateway/internal/object"
)

// The names of an object's extended attributes, whose values are JSON. A directory that has
// metadataXattr was created by a PUT of a key that ends with a slash, and is listed as that key
// even if it is not empty.
const (
	metadataXattr = dfs.ContentXattrPrefix + "s3"
	tagsXattr     = dfs.ContentXattrPrefix + "tags"
)

// metadata is what S3 keeps with an object besides its ETag and its tags.
type metadata struct {
	Headers  map[string]string `json:"headers,omitempty"` // by the names in headerFields
	User     map[string]string `json:"user,omitempty"`
	Checksum checksum          `json:"checksum,omitzero"`
	Upload   string            `json:"upload,omitempty"` // the ID of the multipart upload that made the object
	Parts    []partRun         `json:"parts,omitempty"`  // nil if there are too many
}

// partRun describes consecutive parts of one size.
type partRun struct {
	Count int32 `json:"count"`
	Size  int64 `json:"size"`
}

// metadataOf returns the metadata of a file. Users can set the attribute, so a malformed one is
// ignored.
func metadataOf(s *dfs.FileStatus) (m metadata) {
	if value := s.Xattr[metadataXattr]; value != nil && json.Unmarshal(value, &m) != nil {
		return metadata{}
	}
	return m
}

func tagsIn(xattrs map[string][]byte) map[string]string {
	tags := map[string]string{}
	_ = json.Unmarshal(xattrs[tagsXattr], &tags) // As in metadataOf.
	return tags
}

// xattrsOf returns the attributes of a new version. etag may have quotes.
func xattrsOf(etag string, m metadata, tags map[string]string) map[string][]byte {
	xattrs := map[string][]byte{object.ETagXattr: []byte(strings.Trim(etag, `"`)), metadataXattr: encode(m)}
	if len(tags) > 0 {
		xattrs[tagsXattr] = encode(tags)
	}
	return xattrs
}

func encode(v any) []byte {
	value, _ := json.Marshal(v) // The values hold only strings, numbers and times.
	return value
}

// The inputs and outputs of the S3 operations are distinct types, which repeat the same fields of
// type *string. getField and setField access those by name.

func getField(input any, name string) string {
	if f := reflect.Indirect(reflect.ValueOf(input)).FieldByName(name); f.IsValid() {
		value, _ := f.Interface().(*string)
		return text(value)
	}
	return ""
}

func setField(output any, name, value string) {
	if f := reflect.ValueOf(output).Elem().FieldByName(name); f.IsValid() && f.Type() == reflect.TypeFor[*string]() {
		f.Set(reflect.ValueOf(optional(value)))
	}
}

// headerFields names the headers that are stored with an object.
var headerFields = []string{
	"ContentType", "ContentEncoding", "ContentDisposition", "ContentLanguage", "CacheControl", "Expires",
	"WebsiteRedirectLocation",
}

// newMetadata returns the metadata that an input sets.
func newMetadata(input any, user map[string]string) metadata {
	m := metadata{Headers: map[string]string{}, User: user}
	for _, name := range headerFields {
		value := getField(input, name)
		if name == "ContentEncoding" { // aws-chunked describes the request, not the object.
			value = strings.Trim(strings.Replace(value, "aws-chunked", "", 1), ", ")
		}
		if value != "" {
			m.Headers[name] = value
		}
	}
	return m
}

// setHeaders sets the stored headers of the file s in the output of a GET or HEAD.
func (m metadata) setHeaders(output any, s *dfs.FileStatus) {
	for _, name := range headerFields {
		setField(output, name, m.Headers[name])
	}
	setField(output, "ExpiresString", m.Headers["Expires"])
	guess := cmp.Or(mime.TypeByExtension(path.Ext(s.Name)), "application/octet-stream")
	setField(output, "ContentType", cmp.Or(m.Headers["ContentType"], guess))
	if s.IsDir() {
		setField(output, "ContentType", backend.DirContentType)
	}
}

// checksum is the checksum of an object or a part, in base64.
type checksum struct {
	Algorithm types.ChecksumAlgorithm `json:"algorithm"`
	Type      types.ChecksumType      `json:"type,omitempty"`
	Value     string                  `json:"value,omitempty"`
}

// defaultAlgorithm is the checksum that S3 computes if the client names none.
const defaultAlgorithm = types.ChecksumAlgorithmCrc64nvme

// checksumsIn returns the checksums in an input.
func checksumsIn(input any) (all []checksum) {
	for _, algorithm := range defaultAlgorithm.Values() {
		if value := getField(input, "Checksum"+string(algorithm)); value != "" {
			all = append(all, checksum{Algorithm: algorithm, Value: value})
		}
	}
	return all
}

// requestedChecksum returns the algorithm that a request names in a header or a trailer, and the
// value if that is in a header.
func requestedChecksum(input any, algorithm types.ChecksumAlgorithm, body io.Reader) checksum {
	if given := checksumsIn(input); len(given) > 0 {
		return given[0]
	}
	if trailer, ok := body.(interface{ Algorithm() string }); ok && trailer.Algorithm() != "" {
		algorithm = types.ChecksumAlgorithm(strings.ToUpper(trailer.Algorithm()))
	}
	return checksum{Algorithm: algorithm}
}

// setIn sets the field for c in an output.
func (c checksum) setIn(output any) { setField(output, "Checksum"+string(c.Algorithm), c.Value) }

func hashType(algorithm types.ChecksumAlgorithm) utils.HashType {
	return utils.HashType(strings.ToLower(string(algorithm)))
}

// digest reads the data of an object or part, and computes its ETag and its checksum.
type digest struct {
	*utils.HashReader
	md5       hash.Hash
	algorithm types.ChecksumAlgorithm
}

// newDigest returns a digest of r. If want has a value, reading fails at the end unless the data
// matches.
func newDigest(r io.Reader, want checksum) (d *digest, err error) {
	d = &digest{md5: md5.New(), algorithm: cmp.Or(want.Algorithm, defaultAlgorithm)}
	d.HashReader, err = utils.NewHashReader(io.TeeReader(r, d.md5), want.Value, hashType(d.algorithm))
	return d, err
}

func (d *digest) etag() string { return `"` + hex.EncodeToString(d.md5.Sum(nil)) + `"` }

func (d *digest) checksum() checksum {
	return checksum{d.algorithm, types.ChecksumTypeFullObject, d.Sum()}
}

// setTags replaces the tags of the file or directory at p.
func (r *request) setTags(p dfs.Path, tags map[string]string) error {
	if len(tags) > 0 {
		return r.c.SetXattr(r.ctx, string(p), tagsXattr, encode(tags), client.XattrAny)
	}
	if err := r.c.RemoveXattr(r.ctx, string(p), tagsXattr); !dfs.IsKind(err, dfs.NotFound) {
		return err
	}
	return nil
}

// GetObjectTagging returns the tags of an object.
func (b *store) GetObjectTagging(ctx context.Context, bucket, key, version string) (map[string]string, error) {
	return serve(ctx, b, &bucket, func(r *request) (map[string]string, error) {
		s, err := r.find(r.bucket, key, version)
		if err != nil {
			return nil, err
		}
		return tagsIn(s.Xattr), nil
	})
}

// PutObjectTagging replaces the tags of an object.
func (b *store) PutObjectTagging(ctx context.Context, bucket, key, version string, tags map[string]string) error {
	return serveVoid(ctx, b, bucket, func(r *request) error {
		s, err := r.find(r.bucket, key, version)
		if err != nil {
			return err
		}
		return r.setTags(s.Path, tags)
	})
}

// DeleteObjectTagging removes the tags of an object.
func (b *store) DeleteObjectTagging(ctx context.Context, bucket, key, version string) error {
	return b.PutObjectTagging(ctx, bucket, key, version, nil)
}
