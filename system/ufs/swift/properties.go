package swift

import (
	"maps"
	"net/http"
	"strings"

	"github.com/ncw/swift/v2"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs/objectstore"
)

// metadataPrefix begins the headers that hold an object's user metadata.
const metadataPrefix = "X-Object-Meta-"

// maxMetadataValueBytes is the default of the server's max_meta_value_length.
const maxMetadataValueBytes = 256

// propertiesOf returns the properties in the headers of a response.
func propertiesOf(h http.Header) *dfs.Properties {
	p := &dfs.Properties{Headers: objectstore.HeadersIn(h.Get), Metadata: map[string]string{}}
	for header, values := range h {
		if name, ok := strings.CutPrefix(header, metadataPrefix); ok && header != uploadHeader {
			p.Metadata[strings.ToLower(name)] = values[0]
		}
	}
	return p
}

// headersFor returns the headers of a request that creates an object with the properties p.
func headersFor(p dfs.Properties) swift.Headers {
	headers := swift.Headers{}
	maps.Copy(headers, p.Headers)
	for name, value := range p.Metadata {
		headers[http.CanonicalHeaderKey(metadataPrefix+name)] = value
	}

	delete(headers, uploadHeader)
	if strings.HasPrefix(headers[dfs.HeaderContentType], directoryType) { // An empty file would become a directory.
		delete(headers, dfs.HeaderContentType)
	}
	return headers
}
