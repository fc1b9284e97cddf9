// Package s3fake is a small S3 server in this process, for tests of what a real one (s3server) does not do on demand: answer
// with a given error, lose a reply, give short pages. It keeps objects in memory and checks no signatures. It is imported by
// tests only.
package s3fake

import (
	"bufio"
	"bytes"
	"crypto/md5"
	"encoding/hex"
	"encoding/xml"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"
)

// Failure is an answer instead of the true one.
// The kinds of loss differ in what the client may conclude. After a status without After nothing happened. With After,
// or when the connection ends, it cannot know, and a repetition must be harmless: that is what most tests with this
// server are about.
type Failure struct {
	Status  int
	Code    string // of the protocol; "" sends no body
	After   bool   // the request takes effect first: only its reply is lost
	HangUp  bool   // the connection ends instead of an answer
	Partial int64  // of a GET: the body ends after as many bytes, the connection with it
}

// Server is one server with one bucket, "bucket".
// Its handlers run at the same time; mu guards all below it. MaxKeys is set before the first request.
type Server struct {
	*httptest.Server
	// MaxKeys bounds a page of a listing below what is asked for; 0: no bound.
	MaxKeys int

	mu       sync.Mutex
	objects  map[string]object
	uploads  map[string]map[int][]byte
	made     int
	fail     func(r *http.Request) *Failure
	requests []string
}

// object is one content. Its data is never changed in place, since copies share it.
type object struct {
	data []byte
	etag string
	at   time.Time
}

// Start starts a server that ends with the test.
func Start(t testing.TB) *Server {
	s := &Server{objects: map[string]object{}, uploads: map[string]map[int][]byte{}}
	s.Server = httptest.NewServer(http.HandlerFunc(s.serve))
	t.Cleanup(s.Close)
	return s
}

// Options are the mount options that lead to the server; the URI is s3://bucket.
func (s *Server) Options() map[string]string {
	return map[string]string{"endpoint": s.URL, "access_key": "key", "secret_key": "secret", "path_style": "true", "part_size": fmt.Sprint(5 << 20)}
}

// Fail makes requests fail from now on as fail says; nil from it, or for it, lets them work.
// fail is called without the lock, by several requests at a time, and may call the server's other methods.
func (s *Server) Fail(fail func(r *http.Request) *Failure) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.fail = fail
}

// Requests gives the requests since it was last called, as "METHOD key?query".
// It is how tests bound what an operation costs: requests are what a store bills. Failed ones are among them.
func (s *Server) Requests() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := s.requests
	s.requests = nil
	return all
}

// Keys are the keys there are.
func (s *Server) Keys() (keys []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for key := range s.objects {
		keys = append(keys, key)
	}
	slices.Sort(keys)
	return keys
}

// Put puts an object, as another client would.
func (s *Server) Put(key, content string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.put(key, []byte(content), "")
}

// Uploads is how many multipart uploads are under way.
// What is left after a test was forgotten by the driver: a real store keeps its parts, unseen by listings, and bills
// them.
func (s *Server) Uploads() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.uploads)
}

// ForgetUploads aborts the uploads that are under way, as a lifecycle rule would.
func (s *Server) ForgetUploads() {
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.uploads)
}

// put stores an object. An empty etag stands for the MD5 of data. The caller holds s.mu.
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

// serve reads the body before it decides, so that a client is never refused in the middle of sending: that would be a
// broken connection, another failure than the one asked for. ErrAbortHandler is net/http's way to end a connection
// without an answer.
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
			s.answer(httptest.NewRecorder(), r, key, body)
		}
		if f.HangUp {
			panic(http.ErrAbortHandler)
		}
		refuse(w, f.Status, f.Code)
		return
	}
	if f != nil {
		recorder := httptest.NewRecorder()
		s.answer(recorder, r, key, body)
		for name, values := range recorder.Header() {
			w.Header()[name] = values
		}
		w.WriteHeader(recorder.Code)
		_, _ = w.Write(recorder.Body.Bytes()[:min(f.Partial, int64(recorder.Body.Len()))])
		panic(http.ErrAbortHandler)
	}
	s.answer(w, r, key, body)
}

// refuse answers as S3 does. Without a code there is no body, as from a proxy in between: the driver then has the
// status alone.
func refuse(w http.ResponseWriter, status int, code string) {
	w.Header().Set("Content-Type", "application/xml")
	w.WriteHeader(status)
	if code != "" {
		fmt.Fprintf(w, "<Error><Code>%s</Code><Message>the fake says %s.</Message></Error>", code, code)
	}
}

// readBody reads a body, also one in signed chunks: a line with the size in hexadecimal, then as many bytes, to size 0.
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

// answer does what is asked. s.mu is held throughout, so requests take effect one after the other, and a client that
// does not take a large body holds up all others. A DELETE of what is not there succeeds, as in S3: drivers that owe a
// NotFound must look first.
func (s *Server) answer(w http.ResponseWriter, r *http.Request, key string, body []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	q := r.URL.Query()
	switch {
	case !strings.HasPrefix(r.URL.Path, "/bucket"):
		refuse(w, http.StatusNotFound, "NoSuchBucket")
	case key == "" && r.Method == http.MethodGet:
		s.list(w, q)
	case r.Header.Get("If-None-Match") == "*" && s.objects[key].etag != "":
		refuse(w, http.StatusPreconditionFailed, "PreconditionFailed")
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
		s.get(w, r, key)
	}
}

// get also answers HEAD. ServeContent knows ranges, and answers 416 to one that begins past the end, as S3 does.
func (s *Server) get(w http.ResponseWriter, r *http.Request, key string) {
	o, ok := s.objects[key]
	if !ok {
		refuse(w, http.StatusNotFound, "NoSuchKey")
		return
	}
	w.Header().Set("ETag", `"`+o.etag+`"`)
	http.ServeContent(w, r, "", o.at, bytes.NewReader(o.data))
}

// copyObject copies within the bucket. Its source is a path-escaped header, apart from the key's own escaping in the
// URL.
func (s *Server) copyObject(w http.ResponseWriter, r *http.Request, key string) {
	source, _ := url.PathUnescape(r.Header.Get("X-Amz-Copy-Source"))
	from, ok := s.objects[strings.TrimPrefix(strings.TrimPrefix(source, "/"), "bucket/")]
	if !ok {
		refuse(w, http.StatusNotFound, "NoSuchKey")
		return
	}
	o := s.put(key, from.data, "")
	fmt.Fprintf(w, "<CopyObjectResult><ETag>%q</ETag><LastModified>%s</LastModified></CopyObjectResult>", o.etag, o.at.UTC().Format(time.RFC3339))
}

// multipart keeps parts by their numbers, so that one sent twice replaces itself. Completion takes all parts that
// there are and forgets the upload: a second one gets NoSuchUpload, as when the reply to the first was lost, and the
// driver has to find out that its object is there.
func (s *Server) multipart(w http.ResponseWriter, r *http.Request, key string, q url.Values, body []byte) {
	id := q.Get("uploadId")
	parts, ok := s.uploads[id]
	switch {
	case q.Has("uploads"):
		s.made++
		id = fmt.Sprint("upload", s.made)
		s.uploads[id] = map[int][]byte{}
		fmt.Fprintf(w, "<InitiateMultipartUploadResult><Bucket>bucket</Bucket><Key>%s</Key><UploadId>%s</UploadId></InitiateMultipartUploadResult>", key, id)
	case !ok:
		refuse(w, http.StatusNotFound, "NoSuchUpload")
	case r.Method == http.MethodDelete:
		delete(s.uploads, id)
		w.WriteHeader(http.StatusNoContent)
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
		fmt.Fprintf(w, "<CompleteMultipartUploadResult><Bucket>bucket</Bucket><Key>%s</Key><ETag>%q</ETag></CompleteMultipartUploadResult>", key, o.etag)
	}
}

// listResult and the types below are the answer to ListObjectsV2, as far as the driver reads it.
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

// list gives a page of keys and common prefixes; its token is the last one that was given.
// Keys and prefixes count together towards the page's bound. Whatever lies below one prefix is one item, also across
// pages: a token inside of it would give the prefix twice.
func (s *Server) list(w http.ResponseWriter, q url.Values) {
	most, err := strconv.Atoi(q.Get("max-keys"))
	if err != nil || most > 1000 {
		most = 1000
	}
	if s.MaxKeys > 0 {
		most = min(most, s.MaxKeys)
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
		if len(result.Contents)+len(result.CommonPrefixes) == most {
			result.IsTruncated, result.NextContinuationToken = true, last
			break
		}
		last = item
		if item != key || delimiter != "" && rest != "" && strings.HasSuffix(rest, delimiter) {
			result.CommonPrefixes = append(result.CommonPrefixes, listPrefix{escape(item)})
			continue
		}
		o := s.objects[key]
		result.Contents = append(result.Contents, listObject{escape(key), o.at.UTC().Format(time.RFC3339), `"` + o.etag + `"`, int64(len(o.data))})
	}
	w.Header().Set("Content-Type", "application/xml")
	_ = xml.NewEncoder(w).Encode(result)
}
