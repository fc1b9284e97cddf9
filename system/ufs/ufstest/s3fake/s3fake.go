// Package s3fake is an in-process S3 server for tests that need injected errors, lost replies or
// short pages. It keeps objects in memory and does not check signatures. See package s3server for
// real servers.
package s3fake

import (
	"bufio"
	"bytes"
	"crypto/md5"
	"encoding/hex"
	"encoding/xml"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/forebay/forebay/system/testenv"
)

// Failure describes a fault to inject into a request.
type Failure struct {
	Status  int
	Code    string // the S3 error code; "" sends no body
	After   bool   // execute the request first, so that only the reply is lost
	HangUp  bool   // close the connection without responding
	Partial int64  // for a GET: close the connection after this many bytes of the body
}

// Server is a fake S3 server with a single bucket, named "bucket". Its methods are safe for
// concurrent use.
type Server struct {
	*httptest.Server
	// MaxKeys, if not 0, limits the page size of listings. Set it before the first request.
	MaxKeys int
	// Conditions selects the conditions that the server enforces. Set it before the first request.
	Conditions Conditions

	mu           sync.Mutex
	objects      map[string]object
	uploads      map[string]map[int][]byte
	lastUploadID int
	fail         func(r *http.Request) *Failure
	requests     []string
}

// Conditions imitates one kind of real server. No kind enforces a condition on a copy's target.
type Conditions int

// The kinds of servers.
const (
	AsVersitygw Conditions = iota // enforces all other conditions
	AsMinIO                       // ignores If-Match on a DELETE, and on a missing key
	Ignored
)

// refuses reports whether a condition of a request fails. s.mu must be held.
func (s *Server) refuses(r *http.Request, key string) bool {
	o, exists := s.objects[key]
	match := r.Header.Get("If-Match")

	switch {
	case s.Conditions == Ignored || r.Header.Get("X-Amz-Copy-Source") != "":
		return false
	case r.Header.Get("If-None-Match") == "*":
		return exists
	case s.Conditions == AsMinIO && (!exists || r.Method == http.MethodDelete):
		return false
	}
	return match != "" && match != `"`+o.etag+`"`
}

// deleteObjects handles DeleteObjects. s.mu must be held.
func (s *Server) deleteObjects(w http.ResponseWriter, body []byte) {
	type key struct{ Key string }
	var request struct{ Object []key }
	if xml.Unmarshal(body, &request) != nil {
		writeError(w, http.StatusBadRequest, "MalformedXML")
		return
	}

	for _, o := range request.Object {
		delete(s.objects, o.Key)
	}

	type DeleteResult struct{ Deleted []key }
	_ = xml.NewEncoder(w).Encode(DeleteResult{request.Object})
}

// object is a stored object. Its data is immutable, because copies share it.
type object struct {
	data []byte
	etag string
	at   time.Time
}

// Start starts a server that stops when the test ends.
func Start(t testing.TB) *Server {
	s := &Server{objects: map[string]object{}, uploads: map[string]map[int][]byte{}}
	s.Server = testenv.NewHTTPServer(http.HandlerFunc(s.serve))
	t.Cleanup(s.Close)
	return s
}

// Options returns the under-store mount options for the server. The URI is s3://bucket.
func (s *Server) Options() map[string]string {
	return map[string]string{
		"endpoint": s.URL, "access_key": "key", "secret_key": "secret", "path_style": "true",
		"part_size": fmt.Sprint(5 << 20),
	}
}

// Fail sets a function that chooses the fault for each request, or returns nil for none. A nil
// function disables faults. It is called concurrently and may call the server's methods.
func (s *Server) Fail(fail func(r *http.Request) *Failure) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.fail = fail
}

// Requests returns the requests since the previous call, including failed ones, as "METHOD
// key?query".
func (s *Server) Requests() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := s.requests
	s.requests = nil
	return all
}

// Keys returns all keys in sorted order.
func (s *Server) Keys() (keys []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for key := range s.objects {
		keys = append(keys, key)
	}
	slices.Sort(keys)
	return keys
}

// Put stores an object, as another client would.
func (s *Server) Put(key, content string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.put(key, []byte(content), "")
}

// Delete removes an object, as another client would.
func (s *Server) Delete(key string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.objects, key)
}

// Uploads returns the number of incomplete multipart uploads.
func (s *Server) Uploads() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.uploads)
}

// ForgetUploads aborts all incomplete uploads, as a lifecycle rule would.
func (s *Server) ForgetUploads() {
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.uploads)
}

// put stores an object. An empty etag defaults to the MD5 of data. s.mu must be held.
func (s *Server) put(key string, data []byte, etag string) object {
	if etag == "" {
		etag = fmt.Sprintf("%x", md5.Sum(data))
	}
	o := object{data, etag, time.Now()}
	s.objects[key] = o
	return o
}

// Get returns an object's content, as another client would read it.
func (s *Server) Get(key string) (content string, found bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	o, found := s.objects[key]
	return string(o.data), found
}

// serve handles a request and injects faults. It reads the whole body first, because responding
// early would break the connection instead of causing the requested fault.
func (s *Server) serve(w http.ResponseWriter, r *http.Request) {
	key := strings.TrimPrefix(strings.TrimPrefix(r.URL.Path, "/bucket"), "/")
	body := readBody(r)

	s.mu.Lock()
	s.requests = append(s.requests, strings.TrimSuffix(r.Method+" "+key+"?"+r.URL.RawQuery, "?"))
	fail := s.fail
	s.mu.Unlock()

	var f *Failure
	if fail != nil {
		f = fail(r)
	}

	if f != nil && f.Partial == 0 {
		if f.After {
			s.execute(httptest.NewRecorder(), r, key, body)
		}
		if f.HangUp {
			panic(http.ErrAbortHandler)
		}
		writeError(w, f.Status, f.Code)
		return
	}

	if f != nil {
		recorder := httptest.NewRecorder()
		s.execute(recorder, r, key, body)
		maps.Copy(w.Header(), recorder.Header())
		w.WriteHeader(recorder.Code)
		_, _ = w.Write(recorder.Body.Bytes()[:min(f.Partial, int64(recorder.Body.Len()))])
		panic(http.ErrAbortHandler)
	}
	s.execute(w, r, key, body)
}

// writeError writes an S3 error response. Without a code it has no body, like an error from a
// proxy.
func writeError(w http.ResponseWriter, status int, code string) {
	w.Header().Set("Content-Type", "application/xml")
	w.WriteHeader(status)
	if code != "" {
		fmt.Fprintf(w, "<Error><Code>%s</Code><Message>the fake says %s.</Message></Error>", code, code)
	}
}

// readBody returns the request body, decoding the aws-chunked encoding if it is used.
func readBody(r *http.Request) []byte {
	if !strings.HasPrefix(r.Header.Get("X-Amz-Content-Sha256"), "STREAMING-") {
		data, _ := io.ReadAll(r.Body)
		return data
	}

	var data bytes.Buffer
	for in := bufio.NewReader(r.Body); ; {
		line, err := in.ReadString('\n')
		if err != nil {
			return data.Bytes()
		}

		size, _, _ := strings.Cut(strings.TrimSpace(line), ";")
		n, err := strconv.ParseInt(size, 16, 64)
		if err != nil || n == 0 {
			_, _ = io.Copy(io.Discard, in)
			return data.Bytes()
		}

		_, _ = io.CopyN(&data, in, n)
		_, _ = in.ReadString('\n')
	}
}

// execute runs a request under s.mu. As in S3, deleting a missing key succeeds.
func (s *Server) execute(w http.ResponseWriter, r *http.Request, key string, body []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()

	q := r.URL.Query()
	switch {
	case !strings.HasPrefix(r.URL.Path, "/bucket"):
		writeError(w, http.StatusNotFound, "NoSuchBucket")
	case key == "" && r.Method == http.MethodGet:
		s.list(w, q)
	case q.Has("delete"):
		s.deleteObjects(w, body)
	case s.refuses(r, key):
		writeError(w, http.StatusPreconditionFailed, "PreconditionFailed")
	case q.Has("uploads") || q.Has("uploadId"):
		s.multipart(w, r, key, q, body)
	case r.Method == http.MethodPut && r.Header.Get("X-Amz-Copy-Source") != "":
		s.copyObject(w, r, key)
	case r.Method == http.MethodPut:
		w.Header().Set("ETag", `"`+s.put(key, body, "").etag+`"`)
	case r.Method == http.MethodDelete:
		delete(s.objects, key)
		w.WriteHeader(http.StatusNoContent)
	default:
		o, found := s.objects[key]
		s.mu.Unlock() // A slow reader must not hold up other requests.
		defer s.mu.Lock()
		get(w, r, o, found)
	}
}

// get handles GET and HEAD. Like S3, http.ServeContent responds with 416 to a range that starts
// past the end.
func get(w http.ResponseWriter, r *http.Request, o object, found bool) {
	if !found {
		writeError(w, http.StatusNotFound, "NoSuchKey")
		return
	}
	w.Header().Set("ETag", `"`+o.etag+`"`)
	http.ServeContent(w, r, "", o.at, bytes.NewReader(o.data))
}

// copySource returns the object that a request copies from.
func (s *Server) copySource(r *http.Request) (object, bool) {
	source, _ := url.PathUnescape(r.Header.Get("X-Amz-Copy-Source"))
	from, ok := s.objects[strings.TrimPrefix(strings.TrimPrefix(source, "/"), "bucket/")]
	return from, ok
}

// copyObject handles CopyObject.
func (s *Server) copyObject(w http.ResponseWriter, r *http.Request, key string) {
	from, ok := s.copySource(r)
	if !ok {
		writeError(w, http.StatusNotFound, "NoSuchKey")
		return
	}
	o := s.put(key, from.data, "")
	fmt.Fprintf(w, "<CopyObjectResult><ETag>%q</ETag><LastModified>%s</LastModified></CopyObjectResult>",
		o.etag, o.at.UTC().Format(time.RFC3339))
}

// multipart handles the multipart upload requests. A resent part replaces the earlier one, and a
// repeated completion fails with NoSuchUpload.
func (s *Server) multipart(w http.ResponseWriter, r *http.Request, key string, q url.Values, body []byte) {
	id := q.Get("uploadId")
	parts, ok := s.uploads[id]
	switch {
	case q.Has("uploads"):
		s.lastUploadID++
		id = fmt.Sprint("upload", s.lastUploadID)
		s.uploads[id] = map[int][]byte{}
		fmt.Fprintf(w,
			"<InitiateMultipartUploadResult><Bucket>bucket</Bucket>"+
				"<Key>%s</Key><UploadId>%s</UploadId></InitiateMultipartUploadResult>",
			key, id)
	case !ok:
		writeError(w, http.StatusNotFound, "NoSuchUpload")
	case r.Method == http.MethodDelete:
		delete(s.uploads, id)
		w.WriteHeader(http.StatusNoContent)
	case r.Method == http.MethodPut && r.Header.Get("X-Amz-Copy-Source") != "":
		var first, last int
		from, found := s.copySource(r)
		_, err := fmt.Sscanf(r.Header.Get("X-Amz-Copy-Source-Range"), "bytes=%d-%d", &first, &last)
		if !found || err != nil || last >= len(from.data) {
			writeError(w, http.StatusBadRequest, "InvalidRequest")
			return
		}
		number, _ := strconv.Atoi(q.Get("partNumber"))
		parts[number] = from.data[first : last+1]
		fmt.Fprintf(w, `<CopyPartResult><ETag>"%x"</ETag></CopyPartResult>`, md5.Sum(parts[number]))
	case r.Method == http.MethodPut:
		number, _ := strconv.Atoi(q.Get("partNumber"))
		parts[number] = body
		sum := md5.Sum(body)
		w.Header().Set("ETag", `"`+hex.EncodeToString(sum[:])+`"`)
	default:
		var whole, sums []byte
		for number := 1; number <= len(parts); number++ {
			sum := md5.Sum(parts[number])
			whole, sums = append(whole, parts[number]...), append(sums, sum[:]...)
		}

		o := s.put(key, whole, fmt.Sprintf("%x-%d", md5.Sum(sums), len(parts)))
		delete(s.uploads, id)
		fmt.Fprintf(w,
			"<CompleteMultipartUploadResult><Bucket>bucket</Bucket>"+
				"<Key>%s</Key><ETag>%q</ETag></CompleteMultipartUploadResult>",
			key, o.etag)
	}
}

// listResult is the part of a ListObjectsV2 response that the driver reads.
type listResult struct {
	XMLName               xml.Name `xml:"ListBucketResult"`
	Name                  string
	IsTruncated           bool
	NextContinuationToken string `xml:",omitempty"`
	EncodingType          string `xml:",omitempty"`
	Contents              []listObject
	CommonPrefixes        []listPrefix
}

type listObject struct {
	Key          string
	LastModified string
	ETag         string
	Size         int64
}

type listPrefix struct{ Prefix string }

// list handles ListObjectsV2. Keys and common prefixes both count toward the page size, and the
// continuation token is the last item returned.
func (s *Server) list(w http.ResponseWriter, q url.Values) {
	limit, err := strconv.Atoi(q.Get("max-keys"))
	if err != nil || limit > 1000 {
		limit = 1000
	}

	if s.MaxKeys > 0 {
		limit = min(limit, s.MaxKeys)
	}

	after := max(q.Get("start-after"), q.Get("continuation-token"))
	prefix, delimiter := q.Get("prefix"), q.Get("delimiter")
	escape := func(key string) string { return key }
	result := listResult{Name: "bucket", EncodingType: q.Get("encoding-type")}
	if result.EncodingType == "url" {
		escape = url.QueryEscape
	}

	keys := make([]string, 0, len(s.objects))
	for key := range s.objects {
		keys = append(keys, key)
	}

	slices.Sort(keys)
	last := ""
	for _, key := range keys {
		rest, ours := strings.CutPrefix(key, prefix)
		if !ours {
			continue
		}

		item := key
		if i := strings.Index(rest, delimiter); delimiter != "" && i >= 0 {
			item = prefix + rest[:i+1]
		}
		if item <= after || item == last {
			continue
		}
		if len(result.Contents)+len(result.CommonPrefixes) == limit {
			result.IsTruncated, result.NextContinuationToken = true, last
			break
		}

		last = item
		if item != key || (delimiter != "" && rest != "" && strings.HasSuffix(rest, delimiter)) {
			result.CommonPrefixes = append(result.CommonPrefixes, listPrefix{escape(item)})
			continue
		}

		o := s.objects[key]
		result.Contents = append(result.Contents,
			listObject{escape(key), o.at.UTC().Format(time.RFC3339), `"` + o.etag + `"`, int64(len(o.data))})
	}

	w.Header().Set("Content-Type", "application/xml")
	_ = xml.NewEncoder(w).Encode(result)
}
