package understore

import (
	"context"
	"maps"
	"sync"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/internal/mounttable"
	"github.com/forebay/forebay/system/ufs"
)

// OpenFunc opens an under store, including any wrappers for retries and metrics. It may block until
// ctx ends. mount is where the store is mounted, or "" if it is not. The caller closes the store.
type OpenFunc func(ctx context.Context, mount dfs.Path, uri string, options map[string]string) (ufs.Store, error)

// Handles keeps one open store per under-store mount, and reopens it when the mount's options
// change. It is safe for concurrent use, and outlives leadership epochs.
type Handles struct {
	h    host.Host
	open OpenFunc

	mu   sync.Mutex // never held while blocking
	byID map[dfs.MountID]*storeHandle
}

// storeHandle is the handle of one mount. Handles.mu guards store and options.
type storeHandle struct {
	opening *host.Mutex // held while the store is being opened
	store   ufs.Store   // nil until the first successful open
	options map[string]string
}

// NewHandles returns an empty set of handles. Stores are opened on first use, so an unreachable one
// cannot keep a leader from starting.
func NewHandles(h host.Host, open OpenFunc) *Handles {
	return &Handles{h: h, open: open, byID: map[dfs.MountID]*storeHandle{}}
}

// lookup returns m's handle, and its store if that was opened with m's options.
func (s *Handles) lookup(m *mounttable.Mount) (*storeHandle, ufs.Store) {
	s.mu.Lock()
	defer s.mu.Unlock()

	handle := s.byID[m.ID]
	if handle == nil {
		handle = &storeHandle{opening: host.NewMutex(s.h)}
		s.byID[m.ID] = handle
	}
	if !maps.Equal(handle.options, m.Options) {
		return handle, nil
	}
	return handle, handle.store
}

// Get returns a mount's store, opening it if necessary. A failure to open is not cached.
func (s *Handles) Get(ctx context.Context, m *mounttable.Mount) (ufs.Store, error) {
	handle, store := s.lookup(m)
	if store != nil {
		return store, nil
	}

	if err := handle.opening.Lock(ctx); err != nil {
		return nil, err
	}
	defer handle.opening.Unlock()

	if _, store := s.lookup(m); store != nil {
		return store, nil
	}

	store, err := s.open(ctx, m.Path, m.URI, m.Options)
	if err != nil {
		return nil, dfs.Wrap(err, "open the under store of mount", string(m.Path))
	}

	s.mu.Lock()
	old, oldOptions := handle.store, handle.options
	handle.store, handle.options = store, m.Options
	s.mu.Unlock()

	if old != nil && ufs.Redirecting(oldOptions, m.Options) == "" {
		ufs.ContinueWith(old, store)
	}
	if old != nil {
		_ = old.Close() // Running operations continue; Close releases only idle resources.
	}
	return store, nil
}

// Retain closes the stores of all mounts that are not in t.
func (s *Handles) Retain(t *mounttable.Table) {
	s.mu.Lock()
	var gone []ufs.Store
	for id, handle := range s.byID {
		if t.ByID(id) == nil {
			if handle.store != nil {
				gone = append(gone, handle.store)
			}
			delete(s.byID, id)
		}
	}
	s.mu.Unlock()

	for _, store := range gone {
		_ = store.Close()
	}
}

// Close closes all stores. A later Get would open them again.
func (s *Handles) Close() { s.Retain(mounttable.New(nil)) }
