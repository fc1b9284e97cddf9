package raftjournal

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"hash/crc32"
	"io"
	"maps"
	"os"
	"runtime"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/types"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/disk"
)

// metaFile stores raft-wal's segment list and Raft's term and vote in one file with two slots,
// which are overwritten alternately. While one slot is being written, the other holds the previous
// state, complete and synced.
//
// The file is fully allocated at creation, so a full disk cannot stop a member from voting or
// stepping down. hashicorp/raft panics if it cannot save a term.
type metaFile struct {
	fs fileSystem

	// mu serializes writes from raft-wal's rotation goroutine and Raft's main loop. It is held
	// during the sync.
	mu       sync.Mutex
	path     string
	file     vfs.File
	sequence uint64
	state    metaState
}

// metaState is the content of a slot. It is stored as JSON after a header of sequence number,
// length and CRC32C. Every change rewrites the whole state with one write and one sync.
type metaState struct {
	Log    types.PersistentState
	Stable map[string][]byte
	// LastSynced names the segment file that was synced last. A segment is listed before its file
	// is created, so only this tells a deleted file from one that never existed.
	LastSynced string
}

const (
	metaFileName   = "meta"
	metaSlotBytes  = 1 << 20 // enough for the segment list of a 200 GB log
	metaHeaderSize = 8 + 4 + 4
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

var _ types.MetaStore = (*metaFile)(nil)

// Load implements types.MetaStore. raft-wal calls it whenever the log is opened.
func (m *metaFile) Load(dir string) (types.PersistentState, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.file == nil {
		m.path = m.fs.PathJoin(dir, metaFileName)
		if err := m.open(dir); err != nil {
			return types.PersistentState{}, err
		}
	}
	return m.state.Log, nil
}

// open loads the newer valid slot, creating the file if necessary. m.mu must be held.
func (m *metaFile) open(dir string) (err error) {
	if !m.fs.exists(m.path) {
		if err := m.create(dir); err != nil {
			return err
		}
	}

	m.file, err = m.fs.OpenReadWrite(m.path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}

	data := make([]byte, 2*metaSlotBytes)
	n, err := m.file.ReadAt(data, 0)
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}

	for _, slot := range [][]byte{data[:metaSlotBytes], data[metaSlotBytes:]} {
		if state, sequence, ok := readSlot(slot); ok && sequence > m.sequence {
			m.state, m.sequence = state, sequence
		}
	}

	if m.sequence == 0 {
		err := errors.Join(dfs.Errorf(dfs.Corrupted, "read", m.path, "no valid slot in its %d bytes", n),
			m.file.Close())
		m.file = nil
		return err
	}
	return m.file.SyncData() // A killed process may have left the newer slot in the page cache only.
}

// create atomically creates the file with an empty state. It writes zeros instead of preallocating,
// so that later overwrites need no space.
func (m *metaFile) create(dir string) error {
	data := make([]byte, 2*metaSlotBytes)
	slot, err := makeSlot(metaState{}, 1)
	if err != nil {
		return err
	}

	copy(data, slot)
	if err := m.fs.writeFile(m.path+".new", data); err != nil {
		return err
	}
	if err := m.fs.Rename(m.path+".new", m.path); err != nil {
		return err
	}
	return m.fs.syncDir(dir)
}

// makeSlot encodes a slot. The checksum includes the sequence number and length, which detects a
// new header over an old body.
func makeSlot(state metaState, sequence uint64) ([]byte, error) {
	body, err := json.Marshal(state)
	if err != nil {
		return nil, err
	}
	if len(body) > metaSlotBytes-metaHeaderSize {
		return nil, dfs.Errorf(dfs.ResourceExhausted, "write", metaFileName,
			"the log has too many segments: it must be trimmed by a snapshot")
	}

	slot := binary.BigEndian.AppendUint64(nil, sequence)
	slot = binary.BigEndian.AppendUint32(slot, uint32(len(body)))
	slot = append(slot, 0, 0, 0, 0)
	slot = append(slot, body...)
	binary.BigEndian.PutUint32(slot[12:], slotChecksum(slot))
	return slot, nil
}

// slotChecksum returns the CRC32C of a slot, excluding the checksum field.
func slotChecksum(slot []byte) uint32 {
	return crc32.Update(crc32.Checksum(slot[:12], castagnoli), castagnoli, slot[metaHeaderSize:])
}

// readSlot decodes a slot and reports whether it is valid.
func readSlot(slot []byte) (state metaState, sequence uint64, ok bool) {
	if len(slot) < metaHeaderSize {
		return state, 0, false
	}

	size := uint64(binary.BigEndian.Uint32(slot[8:]))
	if size > uint64(len(slot)-metaHeaderSize) {
		return state, 0, false
	}

	slot = slot[:metaHeaderSize+size]
	if binary.BigEndian.Uint32(slot[12:]) != slotChecksum(slot) ||
		json.Unmarshal(slot[metaHeaderSize:], &state) != nil {
		return state, 0, false
	}
	return state, binary.BigEndian.Uint64(slot), true
}

// write saves state in the older slot. m.mu must be held.
//
// After a failure the in-memory state is unchanged and the next write uses the same slot, so the
// valid slot is never touched. A crash may still reveal the failed state, which is harmless: it is
// a step that the log was about to take, or a term or vote that Raft has not used.
//
// write fails after Close, because a late RPC may still try to save a term.
func (m *metaFile) write(state metaState) error {
	if m.file == nil {
		return os.ErrClosed
	}
	if err := disk.CheckExists(m.fs.FS, m.path); err != nil {
		return err
	}

	slot, err := makeSlot(state, m.sequence+1)
	if err != nil {
		return err
	}

	if _, err := m.file.WriteAt(slot, int64((m.sequence+1)%2*metaSlotBytes)); err != nil {
		return err
	}
	if err := m.file.SyncData(); err != nil {
		return err
	}

	m.sequence++
	m.state = state
	return nil
}

// CommitState implements types.MetaStore. It returns once the segment list is synced.
func (m *metaFile) CommitState(log types.PersistentState) error {
	m.mu.Lock()
	defer m.mu.Unlock()

	state := m.state
	state.Log = log
	return m.write(state)
}

// setLastSynced saves metaState.LastSynced. The file's directory entry must be durable.
func (m *metaFile) setLastSynced(name string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.state.LastSynced == name {
		return nil
	}

	state := m.state
	state.LastSynced = name
	return m.write(state)
}

func (m *metaFile) lastSynced() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.state.LastSynced
}

// blank reports whether no stable key has ever been set.
func (m *metaFile) blank() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.state.Stable) == 0
}

// GetStable implements types.MetaStore. It returns nil for a key that was never set.
func (m *metaFile) GetStable(key []byte) ([]byte, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.state.Stable[string(key)], nil
}

// SetStable implements types.MetaStore. It copies value and returns once it is synced.
func (m *metaFile) SetStable(key, value []byte) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	stable := maps.Clone(m.state.Stable)
	if stable == nil {
		stable = make(map[string][]byte)
	}
	stable[string(key)] = append([]byte{}, value...)

	state := m.state
	state.Stable = stable
	return m.write(state)
}

// Close implements types.MetaStore.
func (m *metaFile) Close() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.file == nil {
		return nil
	}
	// Every write has already been synced.
	file := m.file
	m.file = nil // Close may be called again.
	return file.Close()
}

// stableStore stores Raft's term and vote. hashicorp/raft panics if a term cannot be saved, so
// writes are retried until they succeed. The member neither votes nor leads meanwhile. If the
// journal stops during the retries, the calling goroutine exits.
type stableStore struct {
	host   host.Host
	ctx    context.Context // canceled when the journal stops
	meta   *metaFile
	logger hclog.Logger
	synced func(time.Duration) // if not nil, receives the latency of each write
}

var _ raft.StableStore = (*stableStore)(nil)

const stableRetryInterval = 200 * time.Millisecond

// Set implements raft.StableStore. It blocks until the value is synced and never returns an error.
// Only the first failure is logged.
func (s *stableStore) Set(key, value []byte) error {
	for attempt := 0; ; attempt++ {
		// This takes no log lock, so a vote can be saved while the log is being reopened.
		begin := s.host.Now()
		err := s.meta.SetStable(key, value)
		if err == nil {
			if s.synced != nil {
				s.synced(s.host.Now().Sub(begin))
			}
			return nil
		}

		if attempt == 0 && s.ctx.Err() == nil {
			s.logger.Error("cannot save the term or vote; this member is blocked until its disk recovers", "error", err)
		}
		if s.host.Sleep(s.ctx, stableRetryInterval) != nil {
			runtime.Goexit()
		}
	}
}

// Get implements raft.StableStore. It returns nil for a key that was never set.
func (s *stableStore) Get(key []byte) ([]byte, error) { return s.meta.GetStable(key) }

// SetUint64 implements raft.StableStore.
func (s *stableStore) SetUint64(key []byte, value uint64) error {
	return s.Set(key, binary.BigEndian.AppendUint64(nil, value))
}

// GetUint64 implements raft.StableStore. It returns 0 for a key that was never set.
func (s *stableStore) GetUint64(key []byte) (uint64, error) {
	value, err := s.meta.GetStable(key)
	if err != nil || len(value) != 8 {
		return 0, err
	}
	return binary.BigEndian.Uint64(value), nil
}
