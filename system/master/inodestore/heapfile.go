package inodestore

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"

	"github.com/cockroachdb/errors/oserror"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/dfs"
)

// The heap driver's file consists of heapMagic, the applied index (8 bytes), the entries, an empty
// key, and a CRC32C of everything before it. Each entry is a length-prefixed key, as in the Pebble
// driver, and a length-prefixed value.
const (
	heapMagic    = "forebay heap 1\n"
	heapFileName = "state"
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// errHeapFile reports a malformed file.
var errHeapFile = errors.New("the file is damaged")

// file returns the path of the state file in dir.
func (s *heapStore) file(dir string) string { return s.fs.PathJoin(dir, heapFileName) }

// Flush implements Store. It rewrites the whole state if anything has changed. After an error the
// previous file is intact.
func (s *heapStore) Flush() error {
	if s.dir == "" || s.flushed.Load() == s.applied.Load() {
		return nil
	}
	_, err := s.write(s.dir)
	return err
}

// Checkpoint implements Store. It returns AlreadyExists if dir exists. It copies the trees lazily,
// so it barely blocks Apply, and the copy may be newer than the flush that precedes it.
func (s *heapStore) Checkpoint(dir string) (uint64, error) {
	if err := s.Flush(); err != nil {
		return 0, err
	}
	if _, err := s.fs.Stat(dir); err == nil {
		return 0, dfs.Errorf(dfs.AlreadyExists, "checkpoint inode store", dir, "the directory exists: choose a new one")
	}
	if err := s.fs.makeDir(dir); err != nil {
		return 0, diskError(err, "checkpoint inode store", dir)
	}
	return s.write(dir)
}

// write atomically replaces the state file in dir and returns the index that it wrote. It advances
// flushed only after the rename is durable.
func (s *heapStore) write(dir string) (uint64, error) {
	s.flushMu.Lock()
	defer s.flushMu.Unlock()
	s.mu.Lock() // Copy modifies the tree, so it needs the write lock.
	index := s.applied.Load()
	state := heapState{inodes: s.state.inodes.Copy(), records: s.state.records.Copy()}
	s.mu.Unlock()

	name := s.file(dir)
	err := s.writeFile(name+".new", index, state)
	if err == nil {
		err = s.fs.Rename(name+".new", name)
	}
	if err == nil {
		err = s.fs.syncDir(dir)
	}
	if err != nil {
		return 0, diskError(err, "write inode store", name)
	}
	if dir == s.dir {
		s.flushed.Store(index)
	}
	return index, nil
}

// writeFile writes state to a new file and syncs it. Each tree is written in key order, which
// speeds up loading.
func (s *heapStore) writeFile(name string, index uint64, state heapState) error {
	f, err := s.fs.Create(name, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}

	w := newChecksumWriter(f)
	w.raw([]byte(heapMagic))
	w.raw(binary.BigEndian.AppendUint64(nil, index))

	var key, value []byte
	state.inodes.Scan(func(n *Inode) bool {
		key = inodeKey(key[:0], n.Parent, n.Name)
		value = AppendInode(value[:0], n)
		w.entry(key, value)
		return w.err == nil
	})

	state.records.Scan(func(r heapRecord) bool {
		w.entry([]byte(r.key), r.value)
		return w.err == nil
	})
	w.raw([]byte{0}) // an empty key ends the entries
	err = w.finish()
	if err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

// checksumWriter is a buffered writer that computes a CRC32C. Its first error is sticky.
type checksumWriter struct {
	w   *bufio.Writer
	sum uint32
	err error
	buf []byte
}

// newChecksumWriter returns a checksumWriter with a 1 MiB buffer.
func newChecksumWriter(w io.Writer) *checksumWriter {
	return &checksumWriter{w: bufio.NewWriterSize(w, 1<<20)}
}

// raw writes b without a length prefix.
func (w *checksumWriter) raw(b []byte) {
	if w.err == nil {
		w.sum = crc32.Update(w.sum, castagnoli, b)
		_, w.err = w.w.Write(b)
	}
}

// entry writes a length-prefixed key and value.
func (w *checksumWriter) entry(key, value []byte) {
	w.buf = binary.AppendUvarint(w.buf[:0], uint64(len(key)))
	w.buf = append(w.buf, key...)
	w.buf = binary.AppendUvarint(w.buf, uint64(len(value)))
	w.buf = append(w.buf, value...)
	w.raw(w.buf)
}

// finish writes the checksum, flushes the buffer, and returns the first error. It does not sync.
func (w *checksumWriter) finish() error {
	w.raw(binary.BigEndian.AppendUint32(nil, w.sum))
	if w.err != nil {
		return w.err
	}
	return w.w.Flush()
}

// load reads the state file in s.dir, if there is one. A malformed file is Corrupted, and leaves
// the in-memory state unchanged.
func (s *heapStore) load() error {
	name := s.file(s.dir)
	data, err := s.fs.readFile(name)
	if oserror.IsNotExist(err) {
		return nil
	}
	if err != nil {
		return diskError(err, "read inode store", name)
	}

	index, state, err := parseHeapFile(data)
	if err != nil {
		return corruptedError("open inode store", name, err)
	}

	s.state = state
	s.applied.Store(index)
	s.flushed.Store(index)
	return nil
}

// Replace implements Store. It loads the whole checkpoint first and then renames its file into
// place, so a crash leaves either the old state or the new one.
func (s *heapStore) Replace(dir string) error {
	next := &heapStore{fs: s.fs, dir: dir, state: newHeapState()}
	if _, err := s.fs.Stat(s.file(dir)); err != nil {
		return diskError(err, "replace inode store", dir)
	}
	if err := next.load(); err != nil {
		return err
	}

	flushed := uint64(0)
	if s.dir != "" {
		if err := s.adopt(dir); err != nil {
			s.flushed.Store(0) // The rename may have happened, so force the next Flush to rewrite the file.
			return diskError(err, "replace inode store", s.dir)
		}
		flushed = next.applied.Load()
	}

	s.mu.Lock()
	s.state = next.state
	s.applied.Store(next.applied.Load())
	s.flushed.Store(flushed)
	s.mu.Unlock()
	return diskError(s.fs.RemoveAll(dir), "remove a used checkpoint", dir)
}

// adopt moves the state file in dir into the store's directory.
func (s *heapStore) adopt(dir string) error {
	s.flushMu.Lock()
	defer s.flushMu.Unlock()
	if err := s.fs.Rename(s.file(dir), s.file(s.dir)); err != nil {
		return err
	}
	return s.fs.syncDir(s.dir)
}

// parseHeapFile verifies and decodes a state file, and returns its applied index and contents. It
// never panics on malformed input.
func parseHeapFile(data []byte) (uint64, heapState, error) {
	state := newHeapState()
	body, ok := checkedBody(data)
	if !ok {
		return 0, state, errHeapFile
	}

	index := binary.BigEndian.Uint64(body)
	d := decoder{buf: body[8:]}
	for {
		key := d.bytes()
		if len(key) == 0 {
			break
		}
		if err := state.addEntry(key, d.bytes()); err != nil {
			return 0, state, err
		}
	}

	if d.failure != "" || len(d.buf) > 0 {
		return 0, state, errHeapFile
	}
	return index, state, nil
}

// checkedBody returns the bytes between the magic and the checksum, and reports whether both are
// correct.
func checkedBody(data []byte) ([]byte, bool) {
	const checksumBytes = 4
	if len(data) < len(heapMagic)+8+checksumBytes || string(data[:len(heapMagic)]) != heapMagic {
		return nil, false
	}
	summed, sum := data[:len(data)-checksumBytes], data[len(data)-checksumBytes:]
	if crc32.Checksum(summed, castagnoli) != binary.BigEndian.Uint32(sum) {
		return nil, false
	}
	return summed[len(heapMagic):], true
}

// addEntry adds one entry of a state file to the trees. It does not retain key or value.
func (st *heapState) addEntry(key, value []byte) error {
	if key[0] != prefixInode {
		st.records.Load(heapRecord{key: string(key), value: append([]byte{}, value...)})
		return nil
	}

	const prefixLen = 1 + 8
	if len(key) < prefixLen {
		return fmt.Errorf("%w: a key of %d bytes", errHeapFile, len(key))
	}

	n, err := DecodeInode(dfs.InodeID(binary.BigEndian.Uint64(key[1:])), string(key[prefixLen:]), value)
	if err != nil {
		return err
	}

	st.inodes.Load(n)
	return nil
}
