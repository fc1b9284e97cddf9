package s3api

import (
	"cmp"
	"crypto/md5"
	"encoding/hex"
	"encoding/json"
	"hash"
	"io"
	"reflect"
	"strings"

	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/versity/versitygw/s3api/utils"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/gateway/internal/object"
)

// The names of extended attributes, whose values are JSON. A directory that has metadataXattr was
// created by a PUT of a key that ends with a slash, and is listed as that key even if it is not
// empty.
const (
	metadataXattr   = dfs.ContentXattrPrefix + "s3"
	bucketTagsXattr = dfs.ContentXattrPrefix + "tags"
)

// metadata is what S3 keeps with an object besides its ETag and its dfs.Properties.
type metadata struct {
	Checksum checksum  `json:"checksum,omitzero"`
	Upload   string    `json:"upload,omitempty"` // the ID of the multipart upload that made the object
	Parts    []partRun `json:"parts,omitempty"`  // nil if there are too many
	// PartChecksums has a value of Checksum.Algorithm for each part. It is nil if the upload named
	// no algorithm, or if the values exceed maxPartChecksumBytes.
	PartChecksums []string `json:"partChecksums,omitempty"`
	// Withheld has the read permissions that the source of a copied part lacks.
	Withheld uint32 `json:"withheld,omitempty"`
}

// partChecksum returns the checksum of a part, or the zero value if that is unknown.
func (m metadata) partChecksum(number int32) checksum {
	if number < 1 || int(number) > len(m.PartChecksums) {
		return checksum{}
	}
	return checksum{m.Checksum.Algorithm, m.Checksum.Type, m.PartChecksums[number-1]}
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

// xattrsOf returns the attributes of a new version. etag may have quotes.
func xattrsOf(etag string, m metadata) map[string][]byte {
	return map[string][]byte{object.ETagXattr: []byte(strings.Trim(etag, `"`)), metadataXattr: encode(m)}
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
