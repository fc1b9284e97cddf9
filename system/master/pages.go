package master

import (
	"strings"
	"sync"

	"github.com/forebay/forebay/system/master/namespace"
	"github.com/forebay/forebay/system/proto"
)

// maxPages bounds the pages of listings that are remembered, of at most a thousand entries or so each.
const maxPages = 64

// pages remembers pages of listings for as long as nothing is applied. A training job begins with thousands of clients that
// list the same directories: the first of them costs a status for each file, the others a look here. Who asks is part of the
// key, so that a page is found only by those for whom it was made. What is in a page is shared by answers and never changed.
type pages struct {
	mu    sync.Mutex // of memory only
	index uint64     // of the applied state that all of known are from
	known map[pageKey]page
}

type pageKey struct {
	path, after  string
	limit        int32
	user, groups string
	gateway      string
}

type page struct {
	entries []*proto.FileStatus
	next    string
}

func keyOf(req *namespace.Request, op *proto.ListStatus) pageKey {
	return pageKey{op.Path, op.StartAfter, int32(op.Limit), req.Identity.User, strings.Join(req.Identity.Groups, "\x00"), req.Identity.Gateway}
}

// get finds a page of the state at index.
// The index stands for all that an answer is made of but for where blocks are, and listings that ask for that are not kept.
func (s *pages) get(index uint64, key pageKey) (page, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.index != index {
		return page{}, false
	}
	p, ok := s.known[key]
	return p, ok
}

// put remembers a page, and forgets those of other states, or at the bound all.
func (s *pages) put(index uint64, key pageKey, p page) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.index != index || s.known == nil || len(s.known) >= maxPages {
		s.index, s.known = index, make(map[pageKey]page)
	}
	s.known[key] = p
}
