// Package recovery keeps the state that a FUSE daemon needs in order to resume after a crash.
//
// The state is a set of records in shared memory that the supervisor keeps alive. Saving a record
// is a memory copy, without a system call. Nothing is written to disk, because the state describes
// a kernel connection that does not survive a reboot.
//
// The package that owns a record defines its layout with a [Codec], and saves the record before
// sending the FUSE reply that depends on it. So everything that the kernel has received is in the
// recovery state, although the state may also include changes whose replies were never sent.
package recovery

import (
	"errors"
	"math/bits"
	"slices"
	"sync"
	"sync/atomic"
	"unsafe"

	"github.com/forebay/forebay/system/dfs"
)

// formatVersion must be raised whenever the layout of any record changes, because the binary may be
// upgraded between a crash and the restart.
const formatVersion = 13

// Kind identifies the layout of a record.
type Kind uint8

// The kinds of records.
const (
	KindInit        Kind = iota // the kernel's INIT request
	KindNode                    // an entry of the inode table
	KindContent                 // the state of a file's content
	KindStagingFile             // a file in the staging directory
	KindFileHandle
	KindDirHandle
)

// ErrInvalid is returned for a state that a daemon cannot resume from.
var ErrInvalid = errors.New("the recovery state is incomplete or was written by another release")

// State stores records and updates them in atomic transactions.
//
// A record is never modified in place. An update fills a free slot and retires the old one, and
// each slot carries the numbers of the transactions that created and retired it. A transaction
// commits with a single store to the header, so a crash leaves all of it or none. A retired slot is
// reused only after its transaction has committed.
//
// When the memory is full, the state becomes invalid for good. The daemon keeps serving but cannot
// be resumed. A nil State saves nothing. Its mutex is the last in the lock order.
type State struct {
	// OnInvalid, if set, is called once when the state becomes invalid.
	OnInvalid func()

	mu      sync.Mutex
	memory  []byte
	header  *header
	free    [32][]Slot // free slots, indexed by log2 of their size
	retired []Slot     // slots whose records the open transaction has replaced or deleted
	encoder Codec
}

// Slot is the offset of a record in the shared memory, or 0 if there is no record. The record's
// owner synchronizes access to its Slot variable.
type Slot uint32

// header is at the start of the memory. Its fields are atomic so that neither the compiler nor the
// CPU moves earlier writes past them.
type header struct {
	format     atomic.Uint64 // formatVersion, or 0 if invalid
	committed  atomic.Uint64 // number of the last committed transaction
	end        atomic.Uint64 // offset after the last slot
	cluster    atomic.Uint64 // the cluster that the recorded inode IDs belong to; 0 if unknown
	generation atomic.Uint64 // that cluster's generation; see dfs.Cluster
}

// slotHeader precedes each record.
type slotHeader struct {
	created, retired atomic.Uint64 // transaction numbers; retired is 0 for a live record
	length           uint32
	sizeLog          uint8
	kind             Kind
}

const (
	minSlotLog      = 6
	slotHeaderBytes = int(unsafe.Sizeof(slotHeader{}))
)

// New returns the state stored in memory, initializing it if it is zeroed. A state that has records
// must be read with Recover before it is modified.
func New(memory []byte) *State {
	s := &State{memory: memory, header: (*header)(unsafe.Pointer(&memory[0]))}
	if s.header.end.CompareAndSwap(0, 1<<minSlotLog) {
		s.header.format.Store(formatVersion)
	}
	return s
}

// Sequence returns the number of committed transactions. Allocating a node, handle or staging file
// ID commits at least one transaction, so no such ID exceeds this number. A restarted daemon can
// therefore allocate IDs above it.
func (s *State) Sequence() uint64 {
	if s == nil {
		return 0
	}
	return s.header.committed.Load()
}

// Cluster returns the cluster that the records refer to.
func (s *State) Cluster() dfs.Cluster {
	return dfs.Cluster{ID: dfs.ClusterID(s.header.cluster.Load()), Generation: s.header.generation.Load()}
}

// SetCluster records the cluster that the records refer to.
func (s *State) SetCluster(c dfs.Cluster) {
	s.header.generation.Store(c.Generation)
	s.header.cluster.Store(uint64(c.ID))
}

// Invalidate prevents any daemon from resuming from this state.
func (s *State) Invalidate() {
	if s.header.format.Swap(0) != 0 && s.OnInvalid != nil {
		s.OnInvalid()
	}
}

// Snapshot returns a copy of the memory, as a crash at this moment would leave it.
func (s *State) Snapshot() []byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.memory)
}

// Save replaces the record at slot in a transaction of its own.
func (s *State) Save(slot *Slot, kind Kind, encode func(*Codec)) {
	if s != nil {
		s.Begin()
		defer s.Commit()
		s.Put(slot, kind, encode)
	}
}

// Drop deletes the record at slot, if any, in a transaction of its own.
func (s *State) Drop(slot *Slot) {
	if s != nil && *slot != 0 {
		s.Begin()
		defer s.Commit()
		s.Delete(slot)
	}
}

// Begin starts a transaction. It blocks while another one is open.
func (s *State) Begin() { s.mu.Lock() }

// Commit commits the open transaction.
func (s *State) Commit() {
	s.header.committed.Add(1)
	for _, slot := range s.retired {
		s.release(slot)
	}
	s.retired = s.retired[:0]
	s.mu.Unlock()
}

// Put replaces the record at slot in the open transaction, and updates slot.
func (s *State) Put(slot *Slot, kind Kind, encode func(*Codec)) {
	s.encoder.bytes = s.encoder.bytes[:0]
	encode(&s.encoder)
	record := s.encoder.bytes
	s.Delete(slot)
	*slot = s.allocate(slotHeaderBytes + len(record))
	if *slot == 0 {
		return
	}

	h := s.at(*slot)
	// Set created before clearing retired. In the other order, a crash in between would revive the
	// slot's previous record.
	h.created.Store(s.header.committed.Load() + 1)
	h.retired.Store(0)
	h.length, h.kind = uint32(len(record)), kind
	copy(s.memory[int(*slot)+slotHeaderBytes:], record)
}

// Delete deletes the record at slot, if any, in the open transaction, and clears slot.
func (s *State) Delete(slot *Slot) {
	if *slot != 0 {
		s.at(*slot).retired.Store(s.header.committed.Load() + 1)
		s.retired, *slot = append(s.retired, *slot), 0
	}
}

// Matches reports whether slot holds exactly what encode produces.
func (s *State) Matches(slot Slot, encode func(*Codec)) bool {
	var want Codec
	encode(&want)
	return slot != 0 && slices.Equal(s.record(slot), want.bytes)
}

func (s *State) at(slot Slot) *slotHeader { return (*slotHeader)(unsafe.Pointer(&s.memory[slot])) }

func (s *State) record(slot Slot) []byte {
	return s.memory[int(slot)+slotHeaderBytes:][:s.at(slot).length]
}

func (s *State) release(slot Slot) {
	size := s.at(slot).sizeLog
	s.free[size] = append(s.free[size], slot)
}

// allocate returns a slot of at least the given size. If the memory is full, it invalidates the
// state and returns 0.
func (s *State) allocate(bytes int) Slot {
	size := max(bits.Len(uint(bytes-1)), minSlotLog)
	if free := s.free[size]; len(free) > 0 {
		s.free[size] = free[:len(free)-1]
		return free[len(free)-1]
	}

	end := s.header.end.Load()
	if end+1<<size > uint64(len(s.memory)) {
		s.Invalidate()
		return 0
	}

	s.at(Slot(end)).sizeLog = uint8(size)
	s.header.end.Store(end + 1<<size)
	return Slot(end)
}

// Recover rolls back the transaction that was open at the crash and returns the live records. It is
// safe to crash again during Recover.
func (s *State) Recover() (*Records, error) {
	last, end := s.header.committed.Load(), s.header.end.Load()
	if s.header.format.Load() != formatVersion || end > uint64(len(s.memory)) {
		return nil, ErrInvalid
	}

	r := &Records{state: s, slots: make(map[Kind][]Slot)}
	for slot := Slot(1 << minSlotLog); uint64(slot) < end; slot += 1 << s.at(slot).sizeLog {
		h := s.at(slot)
		if h.sizeLog < minSlotLog || int(h.sizeLog) >= len(s.free) || uint64(slot)+1<<h.sizeLog > end ||
			slotHeaderBytes+int(h.length) > 1<<h.sizeLog {
			return nil, ErrInvalid
		}

		h.created.CompareAndSwap(last+1, 0)
		h.retired.CompareAndSwap(last+1, 0)

		if h.created.Load() == 0 || h.retired.Load() != 0 {
			s.release(slot)
		} else {
			r.slots[h.kind] = append(r.slots[h.kind], slot)
		}
	}
	return r, nil
}

// Records are the records that a crashed daemon left behind.
type Records struct {
	state *State
	slots map[Kind][]Slot
	err   error
}

// Each calls decode for every record of a kind, in no particular order. decode must consume the
// whole record. After a malformed record, Each does nothing and Err returns ErrInvalid.
func (r *Records) Each(kind Kind, decode func(Slot, *Codec)) {
	for _, slot := range r.slots[kind] {
		if r.err != nil {
			return
		}
		c := NewDecoder(r.state.record(slot))
		decode(slot, c)
		if c.failed || len(c.bytes) > 0 {
			r.err = ErrInvalid
		}
	}
}

// Err returns ErrInvalid if Each has found a malformed record.
func (r *Records) Err() error { return r.err }

// Empty reports whether there are no records.
func (r *Records) Empty() bool { return len(r.slots) == 0 }
