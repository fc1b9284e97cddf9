package hf

import (
	"context"
	"net/http"
	"sync"
	"time"

	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/flow"
)

const (
	maxSources = 1024
	// signedURLLifetime is how long a signed URL is reused. The hub signs them for an hour.
	signedURLLifetime = 10 * time.Minute
	// maxResolveWait limits how long a read waits for another read's "resolve", which may hang.
	maxResolveWait = 5 * time.Second
)

// source remembers where the hub has sent the reads of a file, so that further ranges do not count
// against its rate limit.
type source struct {
	resolving *host.Mutex // guards target
	target    *target     // nil until the hub has answered
}

// target is the outcome of one "resolve" request. It is immutable.
type target struct {
	signedURL string // empty if the hub serves the file itself
	expires   time.Time
}

// download requests a range of a file, from its signed URL if that is known and works. Concurrent
// calls share one "resolve" request.
func (s *store) download(ctx context.Context, path, byteRange string) (*http.Response, error) {
	r := s.client.resolveRequest(s.at.resolvePath(s.repositoryPath(path)), byteRange)
	from := s.sources.get(path)

	var failed *target
	for range 2 { // The first URL may be signed for only one range.
		if !from.lock(ctx, s.client.h) {
			break
		}

		known := from.target
		if known == nil || known == failed || !s.client.h.Now().Before(known.expires) {
			r.hideRange = failed != nil // Ask for a URL that covers the file.
			response, err := s.resolve(ctx, r, from)
			from.resolving.Unlock()
			return response, err
		}

		from.resolving.Unlock()
		if known.signedURL == "" {
			break
		}

		signed := request{url: known.signedURL, pause: &s.client.signedPause, byteRange: byteRange}
		if response, err := s.client.get(ctx, signed); err == nil || ctx.Err() != nil {
			return response, err
		}
		failed = known
	}
	return s.client.get(ctx, r)
}

// lock reports whether it has acquired s.resolving in time.
func (s *source) lock(ctx context.Context, h host.Host) bool {
	ctx, cancel := h.WithTimeout(ctx, maxResolveWait)
	defer cancel()
	return s.resolving.Lock(ctx) == nil
}

// resolve sends r to the hub, and records where it leads. The caller must hold from.resolving.
func (s *store) resolve(ctx context.Context, r request, from *source) (*http.Response, error) {
	from.target = nil
	response, err := s.client.get(ctx, r)
	if err != nil {
		return nil, err
	}

	from.target = &target{expires: s.client.h.Now().Add(signedURLLifetime)}
	if u := response.Request.URL; !s.client.isHub(u) {
		from.target.signedURL = u.String()
	} else if r.hideRange { // The hub now serves the file itself.
		_ = response.Body.Close()
		r.hideRange = false
		return s.client.get(ctx, r)
	}
	return response, nil
}

// sources holds the sources of recently read files. It is safe for concurrent use.
type sources struct {
	h      host.Host
	mu     sync.Mutex
	byPath flow.RecentMap[string, *source]
}

func newSources(h host.Host) *sources {
	return &sources{h: h, byPath: flow.RecentMap[string, *source]{Limit: maxSources}}
}

// get returns the source of a file, which may be new.
func (s *sources) get(path string) *source {
	s.mu.Lock()
	defer s.mu.Unlock()

	found := s.byPath.Get(path)
	if found == nil {
		found = &source{resolving: host.NewMutex(s.h)}
	}
	s.byPath.Put(path, found)
	return found
}

func (s *sources) remove(path string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.byPath.Delete(path)
}
