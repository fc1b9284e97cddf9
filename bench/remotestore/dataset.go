package remotestore

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"path"
	"slices"
	"sort"
	"strconv"
	"strings"
	"time"

	"github.com/forebay/forebay/workloads/content"
)

// DataSet is a read-only bucket whose listings and contents are computed, so that it takes no disk
// space and little CPU. Its files are spread evenly over directories, like the classes of an image
// data set. The file NAME holds Content(NAME).
type DataSet struct {
	Files       int
	Directories int
	FileBytes   int64
	Versioned   bool
	Overwritten string // a directory whose files have a second version, or ""
}

// StoredBucket is the one bucket that a DataSet does not replace.
const StoredBucket = "stored"

const (
	maxFiles  = 1_000_000_000
	pageKeys  = 1000 // as in S3
	extension = ".JPEG"
)

var (
	modified    = time.Date(2012, time.June, 14, 0, 0, 0, 0, time.UTC)
	bodyBuffers bufferPool
)

// Check validates the data set.
func (d DataSet) Check() error {
	if d.Directories < 1 || d.Files < d.Directories || d.Files > maxFiles || d.FileBytes < 1 {
		return fmt.Errorf("the data set has %d files of %d bytes in %d directories: "+
			"want at most %d files, and no empty file or directory", d.Files, d.FileBytes, d.Directories, maxFiles)
	}
	return nil
}

// Bytes returns the total size of the files.
func (d DataSet) Bytes() int64 { return int64(d.Files) * d.FileBytes }

// Name returns the key of file i, counted from 0. Keys sort in the order of their numbers.
func (d DataSet) Name(i int) string {
	return fmt.Sprintf("train/n%09d/%015d"+extension, i*d.Directories/d.Files, i)
}

// Directory returns the path of directory n, counted from 0, which holds the files from first up to
// but not including end.
func (d DataSet) Directory(n int) (name string, first, end int) {
	start := func(n int) int { return (n*d.Files + d.Directories - 1) / d.Directories }
	return path.Dir(d.Name(start(n))), start(n), start(n + 1)
}

// Content returns the current content of a file.
func (d DataSet) Content(key string) content.ID { return d.versions(key)[0] }

// versions returns the contents that a file has had, the newest first.
func (d DataSet) versions(key string) []content.ID {
	if d.Overwritten != "" && path.Dir(key) == d.Overwritten {
		return []content.ID{content.Of(key, 1), content.Of(key, 0)}
	}
	return []content.ID{content.Of(key, 0)}
}

// ServeHTTP implements GetObject, HeadObject, ListObjectsV2 and ListObjectVersions. It does not
// check signatures.
func (d DataSet) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch key := keyOf(r); {
	case r.Method != http.MethodGet && r.Method != http.MethodHead:
		writeError(w, http.StatusForbidden, "AccessDenied")
	case key != "":
		d.serveObject(w, r, key)
	case r.Method == http.MethodHead: // The bucket exists.
	case r.URL.Query().Has("versions") && d.Versioned:
		d.serveVersions(w, r.URL.Query())
	case r.URL.Query().Has("versioning") && d.Versioned:
		_, _ = io.WriteString(w, "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>")
	case r.URL.Query().Has("versioning"):
		_, _ = io.WriteString(w, "<VersioningConfiguration/>")
	case r.URL.Query().Get("list-type") == "2":
		d.serveListing(w, r.URL.Query())
	default:
		writeError(w, http.StatusNotImplemented, "NotImplemented")
	}
}

func writeError(w http.ResponseWriter, status int, code string) {
	w.WriteHeader(status)
	fmt.Fprintf(w, "<Error><Code>%s</Code><Message>%s</Message></Error>", code, http.StatusText(status))
}

// etagOf returns an ETag that is as long and as incompressible as an MD5 digest.
func etagOf(id content.ID) string { return fmt.Sprintf(`"%x"`, id.Bytes(16)) }

// versionIDOf returns a version ID that is as long as those of S3.
func versionIDOf(id content.ID) string { return fmt.Sprintf("%x", id.Bytes(32)[16:]) }

func (d DataSet) serveObject(w http.ResponseWriter, r *http.Request, key string) {
	i, err := strconv.Atoi(strings.TrimSuffix(path.Base(key), extension))
	if err != nil || i < 0 || i >= d.Files || d.Name(i) != key {
		writeError(w, http.StatusNotFound, "NoSuchKey")
		return
	}

	wanted := r.URL.Query().Get("versionId")
	versions := slices.DeleteFunc(d.versions(key), func(id content.ID) bool {
		return wanted != "" && wanted != versionIDOf(id)
	})
	if len(versions) == 0 {
		writeError(w, http.StatusNotFound, "NoSuchVersion")
		return
	}

	if d.Versioned {
		w.Header().Set("X-Amz-Version-Id", versionIDOf(versions[0]))
	}
	w.Header().Set("ETag", etagOf(versions[0]))
	w.Header().Set("Content-Type", "image/jpeg")
	http.ServeContent(pooledWriter{w}, r, "", modified, io.NewSectionReader(versions[0], 0, d.FileBytes))
}

// pooledWriter saves the buffer that io.Copy would allocate for each response.
type pooledWriter struct{ http.ResponseWriter }

// ReadFrom implements io.ReaderFrom.
func (w pooledWriter) ReadFrom(r io.Reader) (int64, error) {
	buffer := bodyBuffers.Get()
	defer bodyBuffers.Put(buffer)
	return io.CopyBuffer(w.ResponseWriter, r, buffer)
}

// search returns the number of the first file whose key is at least key, or d.Files.
func (d DataSet) search(key string) int {
	return sort.Search(d.Files, func(i int) bool { return d.Name(i) >= key })
}

// serveListing writes one page. Its continuation token is the next key. No key needs escaping.
func (d DataSet) serveListing(w http.ResponseWriter, q url.Values) {
	limit, err := strconv.Atoi(cmp.Or(q.Get("max-keys"), strconv.Itoa(pageKeys)))
	if err != nil || limit < 0 {
		writeError(w, http.StatusBadRequest, "InvalidArgument")
		return
	}

	prefix := q.Get("prefix")
	delimiter := q.Get("delimiter")
	next := d.search(max(prefix, q.Get("start-after")+"\x00", q.Get("continuation-token")))
	end := d.search(prefix + "\xff")

	page := bytes.NewBufferString("<ListBucketResult>")
	attributes := d.attributes()
	for n := 0; n < min(limit, pageKeys) && next < end; n++ {
		key := d.Name(next)
		if child, _, nested := strings.Cut(key[len(prefix):], delimiter); nested && delimiter != "" {
			common := prefix + child + delimiter
			fmt.Fprintf(page, "<CommonPrefixes><Prefix>%s</Prefix></CommonPrefixes>", common)
			next = d.search(common + "\xff")
		} else {
			fmt.Fprintf(page, "<Contents><Key>%s</Key><ETag>%s</ETag>%s</Contents>", key, etagOf(d.Content(key)),
				attributes)
			next++
		}
	}

	if next < end {
		fmt.Fprintf(page, "<NextContinuationToken>%s</NextContinuationToken>", d.Name(next))
	}
	fmt.Fprintf(page, "<IsTruncated>%t</IsTruncated></ListBucketResult>", next < end)
	send(w, page)
}

// serveVersions writes a page with all versions of up to 1,000 keys. It supports no delimiter.
func (d DataSet) serveVersions(w http.ResponseWriter, q url.Values) {
	first := d.search(max(q.Get("prefix"), q.Get("key-marker")+"\x00"))
	end := d.search(q.Get("prefix") + "\xff")
	next := min(first+pageKeys, end)

	page := bytes.NewBufferString("<ListVersionsResult>")
	attributes := d.attributes()
	for i := first; i < next; i++ {
		key := d.Name(i)
		for n, id := range d.versions(key) {
			fmt.Fprintf(page, "<Version><Key>%s</Key><VersionId>%s</VersionId>", key, versionIDOf(id))
			fmt.Fprintf(page, "<IsLatest>%t</IsLatest><ETag>%s</ETag>%s</Version>", n == 0, etagOf(id), attributes)
		}
	}

	if next < end {
		fmt.Fprintf(page, "<NextKeyMarker>%s</NextKeyMarker>", d.Name(next-1))
	}
	fmt.Fprintf(page, "<IsTruncated>%t</IsTruncated></ListVersionsResult>", next < end)
	send(w, page)
}

// attributes returns the elements that are the same for each object in a listing.
func (d DataSet) attributes() string {
	return fmt.Sprintf("<LastModified>%s</LastModified><Size>%d</Size><StorageClass>STANDARD</StorageClass>",
		modified.Format(time.RFC3339), d.FileBytes)
}

func send(w http.ResponseWriter, page *bytes.Buffer) {
	for page.Len() > 0 {
		_, _ = w.Write(page.Next(chunkBytes)) // The client may have disconnected.
	}
}
