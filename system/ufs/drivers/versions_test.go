package drivers_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/drivers"
	"github.com/forebay/forebay/system/ufs/ufstest"
)

// These servers follow the documented protocols. Each has one object, whose wanted version is on
// the second page of a listing.
const (
	versionedKey   = "d/a b+%"
	oldContent     = "old"
	azureVersionID = "2026-01-02T03:04:05.0000002Z"
)

func serveGCSVersions(w http.ResponseWriter, r *http.Request) {
	const object = `{"name":%q,"size":"3","generation":"%d"}`
	q := r.URL.Query()
	switch path := strings.TrimPrefix(r.URL.Path, "/storage/v1/b/bucket"); {
	case path == "":
		fmt.Fprint(w, `{"versioning":{"enabled":true}}`)
	case path == "/o" && q.Get("versions") != "true":
		fmt.Fprint(w, `{}`)
	case path == "/o" && q.Get("pageToken") == "":
		fmt.Fprintf(w, `{"nextPageToken":"t","items":[`+object+`]}`, versionedKey, 6)
	case path == "/o":
		fmt.Fprintf(w, `{"items":[`+object+`]}`, versionedKey, 7)
	case path != "/o/"+versionedKey || q.Get("generation") != "7":
		http.NotFound(w, r)
	case q.Get("alt") == "media":
		w.Header().Set("X-Goog-Generation", "7")
		http.ServeContent(w, r, "", time.Time{}, strings.NewReader(oldContent))
	default:
		fmt.Fprintf(w, object, versionedKey, 7)
	}
}

func serveAzureVersions(w http.ResponseWriter, r *http.Request) {
	const page = `<EnumerationResults><Blobs><Blob><Name>%s</Name><VersionId>%s</VersionId>
		<Properties><Etag>7</Etag><Content-Length>3</Content-Length></Properties>
		</Blob></Blobs><NextMarker>%s</NextMarker></EnumerationResults>`
	switch q := r.URL.Query(); {
	case q.Get("include") == "versions" && q.Get("marker") == "":
		fmt.Fprintf(w, page, versionedKey, "2026-01-02T03:04:05.0000001Z", "t")
	case q.Get("include") == "versions":
		fmt.Fprintf(w, page, versionedKey, azureVersionID, "")
	case q.Get("comp") == "list":
		fmt.Fprint(w, `<EnumerationResults><Blobs/></EnumerationResults>`)
	case r.URL.Path != "/account/bucket/"+versionedKey || q.Get("versionid") != azureVersionID:
		http.NotFound(w, r)
	default:
		w.Header().Set("ETag", `"7"`)
		r.Header.Set("Range", r.Header.Get("X-Ms-Range"))
		http.ServeContent(w, r, "", time.Time{}, strings.NewReader(oldContent))
	}
}

// TestVersionProtocols checks the requests with which the GCS and Azure drivers use versions.
func TestVersionProtocols(t *testing.T) {
	for _, c := range []struct {
		scheme, root, id string
		serve            http.HandlerFunc
	}{{"gs", "", "7", serveGCSVersions}, {"az", "/account", azureVersionID, serveAzureVersions}} {
		testenv.RunVirtual(t, c.scheme, func(t *testing.T) {
			server := testenv.NewHTTPServer(c.serve)
			defer server.Close()

			options := map[string]string{"endpoint": server.URL + c.root, "anonymous": "true"}
			s, err := drivers.Open(t.Context(), host.NewReal(), c.scheme+"://bucket", options)
			if err != nil {
				t.Fatal(err)
			}
			defer s.Close()

			if keeps, err := ufs.KeepsVersions(t.Context(), s); !keeps || err != nil {
				t.Errorf("KeepsVersions = %v, %v", keeps, err)
			}
			v := ufs.ObjectVersion{Path: versionedKey, Fingerprint: "7", Size: 3, ID: c.id}
			ufstest.CheckVersion(t.Context(), t, s, v, oldContent)
		})
	}
}
