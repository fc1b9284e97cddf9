package ops

import (
	"strings"
	"sync"

	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/security"
)

// maxPages limits the number of cached pages.
const maxPages = 64

// pageCache caches pages of directory listings until the next entry is applied. It helps when
// thousands of clients list the same directories at the start of a training job. The key includes
// the caller's identity. Cached pages are shared and immutable.
type pageCache struct {
	mu    sync.Mutex
	index uint64 // the applied index at which all pages were read
	known map[pageKey]page
}

type pageKey struct {
	path, after  string
	limit        int32
	user, groups string
	gateway      string
	signer       security.SignerID
}

type page struct {
	entries []*proto.FileStatus
	next    string
}

func keyOf(req *namespace.Request, op *proto.ListStatus) pageKey {
	return pageKey{
		op.Path, op.StartAfter, int32(op.Limit), req.Identity.User, strings.Join(req.Identity.Groups, "\x00"),
		req.Identity.Gateway, req.Signer().ID(),
	}
}

// get returns the cached page for the state at index.
func (s *pageCache) get(index uint64, key pageKey) (page, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.index != index {
		return page{}, false
	}
	p, ok := s.known[key]
	return p, ok
}

// put caches a page. It empties the cache first if the cache is full or belongs to another index.
func (s *pageCache) put(index uint64, key pageKey, p page) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.index != index || s.known == nil || len(s.known) >= maxPages {
		s.index, s.known = index, make(map[pageKey]page)
	}
	s.known[key] = p
}
