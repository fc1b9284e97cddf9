package dfs

import (
	"cmp"
	"encoding/json"
	"maps"
	"mime"
	"path"
	"slices"
	"strings"
)

// PropertiesXattr holds the encoded Properties of a version. A persisted file in an object store
// has it only if its writer gave properties, or once they have been read through Forebay.
const PropertiesXattr = ContentXattrPrefix + "properties"

// MaxPropertiesBytes limits the encoded size of Properties. It exceeds what S3 allows.
const MaxPropertiesBytes = 48 << 10

// The content headers, which are the keys of Properties.Headers.
const (
	HeaderContentType        = "Content-Type"
	HeaderContentEncoding    = "Content-Encoding"
	HeaderContentLanguage    = "Content-Language"
	HeaderContentDisposition = "Content-Disposition"
	HeaderCacheControl       = "Cache-Control"
	HeaderExpires            = "Expires"
	HeaderWebsiteRedirect    = "X-Amz-Website-Redirect-Location"
)

// ContentHeaders lists the content headers.
var ContentHeaders = []string{
	HeaderContentType, HeaderContentEncoding, HeaderContentLanguage, HeaderContentDisposition, HeaderCacheControl,
	HeaderExpires, HeaderWebsiteRedirect,
}

// Properties are what an object store keeps with an object besides its content. An under store gets
// those that it can hold, and the namespace keeps the others. The maps may be shared, and must not
// be modified.
type Properties struct {
	Headers  map[string]string `json:"headers,omitempty"`  // by the names in ContentHeaders
	Metadata map[string]string `json:"metadata,omitempty"` // the user's, by names in lower case
	Tags     map[string]string `json:"tags,omitempty"`
	Storage  Storage           `json:"storage,omitzero"`

	// InStore means that the object at the file's path in the under store has the true properties.
	// The other fields are the last known ones, and apply only where the store has no such thing.
	InStore bool `json:"inStore,omitempty"`
	// ObjectTime is the modification time, in Unix seconds, of the object from which the properties
	// were read. It is 0 if they were not.
	ObjectTime int64 `json:"objectTime,omitempty"`
}

// Storage says how an object is stored, in the terms of its store. Empty fields stand for the
// defaults of the under-store mount.
type Storage struct {
	Class      string `json:"class,omitempty"`
	Encryption string `json:"encryption,omitempty"` // in S3, "AES256", "aws:kms" or "aws:kms:dsse"
	Key        string `json:"key,omitempty"`        // the name of a key or of an encryption scope
	BucketKey  bool   `json:"bucketKey,omitempty"`  // the object uses an S3 Bucket Key

	// Service and Bucket identify the store that reported the other fields, which mean nothing to
	// another service. Both are empty if a writer has asked for those fields, in S3's terms.
	Service string `json:"service,omitempty"`
	Bucket  string `json:"bucket,omitempty"`
}

// Encode returns the value for PropertiesXattr. Equal properties have equal encodings.
//
// Unstable: for Forebay's own packages.
func (p Properties) Encode() []byte {
	value, _ := json.Marshal(p) // Strings and numbers can always be encoded.
	return value
}

// IsZero reports whether p has no properties.
func (p Properties) IsZero() bool {
	return len(p.Headers)+len(p.Metadata)+len(p.Tags) == 0 && p.Storage == Storage{} && !p.InStore
}

// DecodeProperties decodes the result of Properties.Encode, or no bytes. It returns InvalidArgument
// for anything that is too large or malformed, or that cannot be sent in HTTP headers.
func DecodeProperties(value []byte) (Properties, error) {
	const op = "decode the properties of an object"
	var p Properties
	if len(value) == 0 {
		return p, nil
	}

	if err := CheckSize("the object's metadata", len(value), MaxPropertiesBytes); err != nil {
		return p, err
	}
	if err := json.Unmarshal(value, &p); err != nil {
		return Properties{}, Errorf(InvalidArgument, op, "", "%v", err)
	}

	for _, name := range slices.Sorted(maps.Keys(p.Headers)) {
		if !slices.Contains(ContentHeaders, name) || breaksHeader(p.Headers[name]) {
			return Properties{}, Errorf(InvalidArgument, op, "", "header %q: want one line for one of %s", name,
				strings.Join(ContentHeaders, ", "))
		}
	}

	for _, name := range slices.Sorted(maps.Keys(p.Metadata)) {
		if name == "" || breaksHeader(name+p.Metadata[name]) {
			return Properties{}, Errorf(InvalidArgument, op, "", "metadata %q: want a name, and one line", name)
		}
	}
	return p, nil
}

func breaksHeader(text string) bool { return strings.ContainsAny(text, "\r\n\x00") }

// PropertiesIn returns the properties in a file's extended attributes, and whether there are any.
// Users can set the attribute, so a malformed one counts as missing.
func PropertiesIn(xattrs map[string][]byte) (Properties, bool) {
	value := xattrs[PropertiesXattr]
	p, err := DecodeProperties(value)
	return p, err == nil && len(value) > 0
}

// KnownProperties returns the properties that the namespace has for s. Their field InStore is set
// if the under store must be asked for the true ones.
//
// Unstable: for Forebay's own packages.
func (s *FileStatus) KnownProperties() Properties {
	p, found := PropertiesIn(s.Xattr)
	inObjectStore := s.HasStoredProperties()
	p.InStore = inObjectStore && (p.InStore || (!found && s.Persist == Persisted))
	return p
}

// HasStoredProperties reports whether an under store can be asked for the properties of s. A file
// of a dataset snapshot has only those in its manifest.
//
// Unstable: for Forebay's own packages.
func (s *FileStatus) HasStoredProperties() bool {
	return s.ObjectStore != "" && s.Type == TypeFile && s.Snapshot == nil
}

// contentMetadata names the user metadata in which rclone and s3cmd keep the checksum and the
// modification time of the content.
var contentMetadata = []string{"md5chksum", "mtime", "s3cmd-attrs"}

// Edited returns the properties that an object keeps when its content is changed.
//
// Unstable: for Forebay's own packages.
func (p Properties) Edited() Properties {
	p.Metadata = maps.Clone(p.Metadata)
	for _, name := range contentMetadata {
		delete(p.Metadata, name)
	}
	p.ObjectTime = 0
	return p
}

// GuessContentType returns the content type that the extension of a file's name suggests.
func GuessContentType(name string) string {
	return cmp.Or(mime.TypeByExtension(path.Ext(name)), "application/octet-stream")
}
