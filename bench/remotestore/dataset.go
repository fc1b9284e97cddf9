package remotestore

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"path"
	"sort"
	"strconv"
	"strings"
	"time"

	"github.com/forebay/forebay/workloads/content"
)

// DataSet is a read-only bucket whose listings and contents are computed, so that it takes no disk
// space and little CPU. Its files are spread evenly over directories, like the classes of an image
// data set. The file NAME holds content.Of(NAME, 0).
type DataSet struct {
	Files       int
	Directories int
	FileBytes   int64
}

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

// ServeHTTP implements GetObject, HeadObject and ListObjectsV2. It does not check signatures.
func (d DataSet) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch key := keyOf(r); {
	case r.Method != http.MethodGet && r.Method != http.MethodHead:
		writeError(w, http.StatusForbidden, "AccessDenied")
	case key != "":
		d.serveObject(w, r, key)
	case r.Method == http.MethodHead: // The bucket exists.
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
func etagOf(key string) string { return fmt.Sprintf(`"%x"`, content.Of(key, 0).Bytes(16)) }

func (d DataSet) serveObject(w http.ResponseWriter, r *http.Request, key string) {
	i, err := strconv.Atoi(strings.TrimSuffix(path.Base(key), extension))
	if err != nil || i < 0 || i >= d.Files || d.Name(i) != key {
		writeError(w, http.StatusNotFound, "NoSuchKey")
		return
	}

	w.Header().Set("ETag", etagOf(key))
	w.Header().Set("Content-Type", "image/jpeg")
	http.ServeContent(pooledWriter{w}, r, "", modified, io.NewSectionReader(content.Of(key, 0), 0, d.FileBytes))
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
	attributes := fmt.Sprintf("<LastModified>%s</LastModified><Size>%d</Size><StorageClass>STANDARD</StorageClass>",
		modified.Format(time.RFC3339), d.FileBytes)
	for n := 0; n < min(limit, pageKeys) && next < end; n++ {
		key := d.Name(next)
		if child, _, nested := strings.Cut(key[len(prefix):], delimiter); nested && delimiter != "" {
			common := prefix + child + delimiter
			fmt.Fprintf(page, "<CommonPrefixes><Prefix>%s</Prefix></CommonPrefixes>", common)
			next = d.search(common + "\xff")
		} else {
			fmt.Fprintf(page, "<Contents><Key>%s</Key><ETag>%s</ETag>%s</Contents>", key, etagOf(key), attributes)
			next++
		}
	}

	if next < end {
		fmt.Fprintf(page, "<NextContinuationToken>%s</NextContinuationToken>", d.Name(next))
	}
	fmt.Fprintf(page, "<IsTruncated>%t</IsTruncated></ListBucketResult>", next < end)

	for page.Len() > 0 {
		_, _ = w.Write(page.Next(chunkBytes)) // The client may have disconnected.
	}
}
