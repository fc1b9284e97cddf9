package s3fake

import (
	"crypto/md5"
	"encoding/hex"
	"encoding/xml"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// Limits on the parts of an upload.
const (
	minPartBytes = 5 << 20 // except for the last one
	maxParts     = 10_000
)

// upload is an unfinished multipart upload.
type upload struct {
	key       string
	header    http.Header
	began     time.Time
	parts     map[int]part
	overtaken bool // its key has been written or deleted since it began
}

type part struct {
	data []byte
	etag string
}

func (s *Server) overtakeUploads(key string) {
	for _, u := range s.uploads {
		u.overtaken = u.overtaken || u.key == key
	}
}

// createUpload handles CreateMultipartUpload.
func (s *Server) createUpload(r request) *refusal {
	header, refused := s.newHeader(r, r.Header)
	if refused != nil {
		return refused
	}

	id := s.newID()
	s.uploads[id] = &upload{key: r.key, header: header, began: time.Now(), parts: map[int]part{}}
	fmt.Fprintf(r.w, "<InitiateMultipartUploadResult><UploadId>%s</UploadId></InitiateMultipartUploadResult>", id)
	return nil
}

func (s *Server) routeForUpload(r request) *refusal {
	id := r.URL.Query().Get("uploadId")
	u := s.uploads[id]
	switch {
	case u == nil || u.key != r.key:
		return &refusal{http.StatusNotFound, "NoSuchUpload"}
	case r.Method == http.MethodDelete:
		delete(s.uploads, id)
		r.w.WriteHeader(http.StatusNoContent)
		return nil
	case r.Method == http.MethodPut:
		return s.putPart(r, u)
	}
	return s.completeUpload(r, id, u)
}

// putPart handles UploadPart and UploadPartCopy. A part replaces an earlier one with its number.
func (s *Server) putPart(r request, u *upload) *refusal {
	number, _ := strconv.Atoi(r.URL.Query().Get("partNumber"))
	if number < 1 || number > maxParts {
		return badRequest("InvalidArgument")
	}

	if r.Header.Get(copySource) == "" {
		u.parts[number] = part{r.body, s.etagOf(r.body, u.header)}
		r.w.Header().Set("ETag", `"`+u.parts[number].etag+`"`)
		return nil
	}

	if s.NoPartCopies || (s.NoPartConditions && r.Header.Get(copySource+"-If-Match") != "") {
		return notImplemented
	}
	_, from, refused := s.source(r, copySource)
	if refused != nil {
		return refused
	}

	first, last := 0, len(from.data)-1
	if bounds := r.Header.Get(copySource + "-Range"); bounds != "" {
		_, err := fmt.Sscanf(bounds, "bytes=%d-%d", &first, &last)
		if err != nil || first > last || last >= len(from.data) {
			return badRequest("InvalidArgument")
		}
	}

	data := from.data[first : last+1]
	u.parts[number] = part{data, s.etagOf(data, u.header)}
	fmt.Fprintf(r.w, `<CopyPartResult><ETag>"%s"</ETag></CopyPartResult>`, u.parts[number].etag)
	return nil
}

// completeUpload handles CompleteMultipartUpload.
func (s *Server) completeUpload(r request, id string, u *upload) *refusal {
	conditional := r.Header.Get("If-Match")+r.Header.Get("If-None-Match") != ""
	if conditional && s.NoUploadConditions {
		return badRequest("NotImplemented")
	}
	if refused := s.checkTarget(r); refused != nil {
		return refused
	}
	if conditional && u.overtaken && !s.KeepsUploads {
		delete(s.uploads, id)
		return &refusal{http.StatusConflict, "ConditionalRequestConflict"}
	}

	parts, refused := s.listedParts(r, u)
	if refused != nil {
		return refused
	}

	var data, sums []byte
	for _, p := range parts {
		sum, _ := hex.DecodeString(p.etag)
		data, sums = append(data, p.data...), append(sums, sum...)
	}

	etag := fmt.Sprintf("%x-%d", md5.Sum(sums), len(parts))
	if s.Directory {
		etag = s.newID()
	}

	delete(s.uploads, id)
	s.store(r.key, object{data, etag, u.began, u.header})
	fmt.Fprintf(r.w,
		"<CompleteMultipartUploadResult><Bucket>%s</Bucket><ETag>%q</ETag></CompleteMultipartUploadResult>",
		s.Bucket(), etag)
	return nil
}

// listedParts returns the parts that a request to complete u lists.
func (s *Server) listedParts(r request, u *upload) (parts []part, _ *refusal) {
	var listed struct {
		Part []struct {
			PartNumber int
			ETag       string
		}
	}
	if xml.Unmarshal(r.body, &listed) != nil || len(listed.Part) == 0 {
		return nil, badRequest("InvalidRequest")
	}

	for i, l := range listed.Part {
		p, found := u.parts[l.PartNumber]
		parts = append(parts, p)
		last := i == len(listed.Part)-1
		unequal := len(p.data) > len(parts[0].data) || (!last && len(p.data) < len(parts[0].data))

		switch {
		case i > 0 && l.PartNumber <= listed.Part[i-1].PartNumber:
			return nil, badRequest("InvalidPartOrder")
		case !found || p.etag != strings.Trim(l.ETag, `"`) || (s.EqualParts && unequal):
			return nil, badRequest("InvalidPart")
		case !last && len(p.data) < minPartBytes:
			return nil, badRequest("EntityTooSmall")
		}
	}
	return parts, nil
}
