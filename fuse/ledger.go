package fuse

import (
	"encoding/binary"
	"errors"
	"math/bits"
	"os"
	"sync"
	"sync/atomic"
	"unsafe"

	"golang.org/x/sys/unix"
)

// ledger is records in memory that outlives this process, since the keeper has it too. Writing one is a copy and no system call. Nothing of it
// goes to a disk: what it tells of ends with the kernel.
//
// A record lies in a cell, and is never changed there: a change writes another cell and ends the one before. Changes are numbered, and a cell
// names the one that began it and the one that ended it.
//
// INV-7: a change counts from the one store that puts its number into the head. A process that is killed leaves all of it or nothing.
// INV-8: a cell is used again only when the change that ended it counts.
//
// It is as large as its records were at most, by sizes. When it is full it is void for good: the mount serves on, and is mounted anew after a death.
// Its lock is the last of all.
type ledger struct {
	mu      sync.Mutex
	memory  []byte
	head    *ledgerHead
	free    [32][]cell // by the logarithm of their size
	ended   []cell     // by the change under way
	scratch fields
	full    func() // is told once
}

// cell is where a record lies; 0: nowhere. Who owns one reads and changes it under a lock of his own, or the ledger's.
type cell uint32

// ledgerHead lies at the beginning of the memory. Atomic stores keep compiler and processor from moving what was written before behind them.
type ledgerHead struct {
	format     atomic.Uint64 // ledgerFormat; 0: void
	changes    atomic.Uint64 // that count
	end        atomic.Uint64 // of the last cell
	cluster    atomic.Uint64 // the dfs.ClusterID that the recorded inode IDs belong to; 0: not known yet
	generation atomic.Uint64 // of that cluster; workers refuse requests that name an older one
}

// cellHead lies before each record.
type cellHead struct {
	began, ended atomic.Uint64 // ended is 0 for one that lasts
	length       uint32
	sizeLog      uint8
	kind         recordKind
}

const (
	ledgerFormat   = 6       // of cells and records: the program may have been replaced by another release since it was started
	maxLedgerBytes = 1 << 30 // of addresses; memory is taken as it is used
	minCellLog     = 6
	cellHeadBytes  = int(unsafe.Sizeof(cellHead{}))
)

var errLedger = errors.New("what the process before has noted is incomplete, or of another release")

// openLedger maps a file of the keeper's, for as long as this process lives.
func openLedger(file *os.File) (*ledger, error) {
	memory, err := unix.Mmap(int(file.Fd()), 0, maxLedgerBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return nil, err
	}
	return ledgerIn(memory), nil
}

// ledgerIn begins a ledger in memory of zeros. One that has records must be read with recover before it is changed.
func ledgerIn(memory []byte) *ledger {
	l := &ledger{memory: memory, head: (*ledgerHead)(unsafe.Pointer(&memory[0])), full: func() {}}
	if l.head.end.CompareAndSwap(0, 1<<minCellLog) {
		l.head.format.Store(ledgerFormat)
	}
	return l
}

func (l *ledger) at(c cell) *cellHead { return (*cellHead)(unsafe.Pointer(&l.memory[c])) }

// begin begins a change, which commit ends.
func (l *ledger) begin() { l.mu.Lock() }

func (l *ledger) commit() {
	l.head.changes.Add(1) // INV-7
	for _, c := range l.ended {
		l.reuse(c) // INV-8
	}
	l.ended = l.ended[:0]
	l.mu.Unlock()
}

func (l *ledger) reuse(c cell) {
	size := l.at(c).sizeLog
	l.free[size] = append(l.free[size], c)
}

// blank is where the next record of a change is put together.
func (l *ledger) blank() *fields {
	l.scratch.bytes = l.scratch.bytes[:0]
	return &l.scratch
}

// put has what was written to blank take the place of the record at c, if there is one.
func (l *ledger) put(c *cell, kind recordKind) {
	l.end(c)
	record := l.scratch.bytes
	if *c = l.take(cellHeadBytes + len(record)); *c == 0 {
		return
	}
	h := l.at(*c)
	h.began.Store(l.head.changes.Load() + 1) // first, or the record that lay here would be back for a moment
	h.ended.Store(0)
	h.length, h.kind = uint32(len(record)), kind
	copy(l.memory[int(*c)+cellHeadBytes:], record)
}

// end ends the record at c, if there is one, with the change under way.
func (l *ledger) end(c *cell) {
	if *c != 0 {
		l.at(*c).ended.Store(l.head.changes.Load() + 1)
		l.ended, *c = append(l.ended, *c), 0
	}
}

// drop is a change that ends one record. A nil ledger has none.
func (l *ledger) drop(c *cell) {
	if l != nil && *c != 0 {
		l.begin()
		l.end(c)
		l.commit()
	}
}

// take finds a cell of at least so many bytes; 0: there is none.
func (l *ledger) take(bytes int) cell {
	size := max(bits.Len(uint(bytes-1)), minCellLog)
	if free := l.free[size]; len(free) > 0 {
		l.free[size] = free[:len(free)-1]
		return free[len(free)-1]
	}
	end := l.head.end.Load()
	if end+1<<size > uint64(len(l.memory)) {
		l.void()
		return 0
	}
	l.at(cell(end)).sizeLog = uint8(size)
	l.head.end.Store(end + 1<<size)
	return cell(end)
}

// void keeps everybody from going on with this ledger.
func (l *ledger) void() {
	if l.head.format.Swap(0) != 0 {
		l.full()
	}
}

// recover undoes the change that was under way, and tells where the records of each kind are. It can be killed itself at any point.
func (l *ledger) recover() (map[recordKind][]cell, error) {
	last, end := l.head.changes.Load(), l.head.end.Load()
	if l.head.format.Load() != ledgerFormat || end > uint64(len(l.memory)) {
		return nil, errLedger
	}
	found := make(map[recordKind][]cell)
	for c := cell(1 << minCellLog); uint64(c) < end; c += 1 << l.at(c).sizeLog {
		h := l.at(c)
		if h.sizeLog < minCellLog || int(h.sizeLog) >= len(l.free) || uint64(c)+1<<h.sizeLog > end || cellHeadBytes+int(h.length) > 1<<h.sizeLog {
			return nil, errLedger
		}
		h.began.CompareAndSwap(last+1, 0)
		h.ended.CompareAndSwap(last+1, 0)
		if h.began.Load() == 0 || h.ended.Load() != 0 {
			l.reuse(c)
		} else {
			found[h.kind] = append(found[h.kind], c)
		}
	}
	return found, nil
}

// read gives the fields of the record at c.
func (l *ledger) read(c cell) *fields {
	return &fields{reads: true, bytes: l.memory[int(c)+cellHeadBytes:][:l.at(c).length]}
}

// fields writes a record or reads one, by the same calls: so each record's layout is written down once.
type fields struct {
	bytes []byte
	reads bool
	bad   bool // what was read is no such record
}

// integer is a field with a number.
func integer[T ~int | ~int32 | ~int64 | ~uint32 | ~uint64](f *fields, v *T) {
	if !f.reads {
		f.bytes = binary.AppendUvarint(f.bytes, uint64(*v))
		return
	}
	got, n := binary.Uvarint(f.bytes)
	*v, f.bytes, f.bad = T(got), f.bytes[max(n, 0):], f.bad || n <= 0
}

// count is a field that says how many things follow, each of a byte or more.
func (f *fields) count(n int) int {
	if integer(f, &n); f.reads && (n < 0 || n > len(f.bytes)) {
		n, f.bad = 0, true
	}
	return n
}

func (f *fields) text(s *string) {
	if n := f.count(len(*s)); f.reads {
		*s, f.bytes = string(f.bytes[:n]), f.bytes[n:]
	} else {
		f.bytes = append(f.bytes, *s...)
	}
}

func (f *fields) flags(all ...*bool) {
	var word uint64
	for i, flag := range all {
		if *flag {
			word |= 1 << i
		}
	}
	if integer(f, &word); f.reads {
		for i, flag := range all {
			*flag = word&(1<<i) != 0
		}
	}
}

// present is a field that says whether there is something at p. Who reads gets an empty one then.
func present[T any](f *fields, p **T) bool {
	there := *p != nil
	if f.flags(&there); there && f.reads {
		*p = new(T)
	}
	return there
}
