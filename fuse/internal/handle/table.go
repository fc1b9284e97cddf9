// Package handle maps FUSE file handle numbers to open files and directories.
package handle

import (
	"sync"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/fuse/internal/recovery"
)

// Handle is an open file or directory. Implementations embed Header.
type Handle interface {
	// Kind returns the kind of the handle's recovery record.
	Kind() recovery.Kind
	// Code encodes or decodes the implementation's own fields in the handle's recovery record.
	Code(*recovery.Codec)
	header() *Header
}

// Header is the part of a handle that the table manages.
type Header struct {
	id      uint64
	nodeID  uint64
	request uint64 // the request that opened the handle
	slot    recovery.Slot
}

// Handles in other packages get this method by embedding a Header.
var _ interface{ header() *Header } = (*Header)(nil)

func (h *Header) header() *Header { return h }

func (h *Header) code(c *recovery.Codec) {
	recovery.Int(c, &h.id)
	recovery.Int(c, &h.nodeID)
	recovery.Int(c, &h.request)
}

// Table holds the open handles. Handle numbers are never reused, so a late request cannot reach
// another file. The table has no size limit other than the applications' descriptor limits. It is
// safe for concurrent use.
type Table struct {
	state *recovery.State
	// Maps a request ID to the handles that the crashed daemon opened for it; read-only after
	// Restore.
	restored map[uint64][]uint64

	mu     sync.Mutex
	open   map[uint64]Handle
	lastID uint64
}

// NewTable returns an empty table. state may be nil.
func NewTable(state *recovery.State) *Table {
	return &Table{
		state: state, restored: make(map[uint64][]uint64), open: make(map[uint64]Handle), lastID: state.Sequence(),
	}
}

// Add registers a handle that request has opened on a node, and returns its number.
func (t *Table) Add(h Handle, request *fuse.InHeader, nodeID uint64) uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.lastID++
	*h.header() = Header{id: t.lastID, nodeID: nodeID, request: RequestID(request)}
	t.open[t.lastID] = h
	t.saveLocked(h)
	return t.lastID
}

// Get returns the handle with the given number, or nil.
func (t *Table) Get(id uint64) Handle {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.open[id]
}

// Remove unregisters and returns a handle, or returns nil.
func (t *Table) Remove(id uint64) Handle {
	t.mu.Lock()
	defer t.mu.Unlock()
	h := t.open[id]
	if h != nil {
		delete(t.open, id)
		t.state.Drop(&h.header().slot)
	}
	return h
}

// Len returns the number of open handles.
func (t *Table) Len() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.open)
}

// Update calls modify, if it is not nil, with the table locked. It then saves the handle's record
// unless the handle has been removed.
func (t *Table) Update(h Handle, modify func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if modify != nil {
		modify()
	}
	if t.open[h.header().id] == h {
		t.saveLocked(h)
	}
}

func (t *Table) saveLocked(h Handle) {
	t.state.Save(&h.header().slot, h.Kind(), func(c *recovery.Codec) {
		h.header().code(c)
		h.Code(c)
	})
}

// Restore loads the crashed daemon's handles of one kind. decode decodes the rest of each record,
// and returns nil if the node no longer exists. Restore must not run concurrently with other
// methods.
func (t *Table) Restore(
	records *recovery.Records, kind recovery.Kind, decode func(nodeID uint64, c *recovery.Codec) Handle,
) {
	records.Each(kind, func(slot recovery.Slot, c *recovery.Codec) {
		header := Header{slot: slot}
		header.code(c)
		h := decode(header.nodeID, c)
		if h == nil {
			t.state.Drop(&header.slot)
			return
		}
		*h.header() = header
		t.open[header.id] = h
		t.restored[header.request] = append(t.restored[header.request], header.id)
	})
}

// Leaked returns the handles that a crashed daemon opened for a request that the kernel has now
// resent. The kernel never received those handle numbers, so the caller must release them.
func (t *Table) Leaked(request *fuse.InHeader) []uint64 {
	if !IsResent(request) {
		return nil
	}
	return t.restored[RequestID(request)]
}

// resendBit is FUSE_UNIQUE_RESEND.
const resendBit = 1 << 63

// IsResent reports whether a request was first delivered to a daemon that crashed. It may have been
// executed fully, partly or not at all.
func IsResent(h *fuse.InHeader) bool { return h.Unique&resendBit != 0 }

// RequestID returns an ID that is the same for every delivery of a request.
func RequestID(h *fuse.InHeader) uint64 { return h.Unique &^ resendBit }
