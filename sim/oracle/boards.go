package oracle

import (
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/forebay/forebay/system/dfs"
)

// Registers checks that metadata and file contents are linearizable across clients. A register
// holds a counter that one writer at a time increments. A read that starts after a value was
// acknowledged, or returned by another read, must return that value or a later one. It must never
// return a value that was not written.
//
// A failed write may take effect at any later time, even after acknowledged writes, so its value is
// always accepted. A register is no longer written after maxIndeterminate failed writes.
type Boards struct {
	book   *Book
	boards []board
}

type board struct {
	begun, seen uint64 // highest value that a write started with, and that a client observed
	by          string // which client observed it and when, for violation messages
	open        []uint64
	writing     bool
}

// maxIndeterminate limits the failed writes per register, because each one weakens the check.
const maxOpen = 8

// NewRegisters returns n registers with the value 0.
func NewBoards(book *Book, n int) *Boards { return &Boards{book: book, boards: make([]board, n)} }

// Len returns the number of registers.
func (o *Boards) Len() int { return len(o.boards) }

// BeginWrite starts a write to register i and returns the value to write. It returns false if
// another write is in progress or too many have failed.
func (o *Boards) Write(i int) (number uint64, ok bool) {
	b := &o.boards[i]
	if b.writing || len(b.open) >= maxOpen {
		return 0, false
	}
	b.writing = true
	b.begun++
	return b.begun, true
}

// EndWrite records the outcome of a write.
func (o *Boards) Written(i, who int, number uint64, err error) {
	b := &o.boards[i]
	b.writing = false
	if err != nil {
		b.open = append(b.open, number)
		return
	}
	b.saw(number, who, "wrote", o.book.Now())
}

// observe records the highest value observed so far and the first client that observed it.
func (b *board) saw(number uint64, who int, how string, now time.Duration) {
	if number > b.seen {
		b.seen, b.by = number, fmt.Sprintf("client %d %s it by %v", who, how, now)
	}
}

// RegisterRead is a read in progress.
type Look struct {
	i, who int
	least  uint64
	by     string
	began  time.Duration
}

// BeginRead starts a read of register i.
func (o *Boards) Look(i, who int) Look {
	return Look{i: i, who: who, least: o.boards[i].seen, by: o.boards[i].by, began: o.book.Now()}
}

// EndRead checks the value that a read returned.
func (o *Boards) Saw(l Look, text []byte) {
	b := &o.boards[l.i]
	number, err := strconv.ParseUint(string(text), 10, 64)
	switch {
	case err != nil:
		o.book.Violation("boards", "client %d: register %d contains %q", l.who, l.i, text)
	case number > b.begun:
		o.book.Violation("boards", "client %d: register %d contains %d, but the last value written is %d", l.who, l.i, number, b.begun)
	case number < l.least && !slices.Contains(b.open, number):
		o.book.Violation("boards", "client %d: register %d returned %d to a read that started at %v, but %s (value %d)", l.who, l.i, number, l.began, l.by, l.least)
	}
	if err == nil {
		b.saw(number, l.who, "saw", o.book.Now())
	}
}

// EndReadNotFound checks a read that found no register, which is valid only before any value was
// observed.
func (o *Boards) Missing(l Look, err error) {
	if l.least > 0 {
		o.book.Violation("boards", "client %d: register %d is missing (%v), but %s (value %d)", l.who, l.i, err, l.by, l.least)
	}
}

// Path returns the path of register i.
func (o *Boards) BoardPath(i int) dfs.Path { return dfs.Path("/boards/b" + strconv.Itoa(i)) }

// InContent reports whether register i is stored as the content of a file. The second half of the
// registers are; the first half are extended attributes of directories.
func (o *Boards) InContent(i int) bool { return i >= (len(o.boards)+1)/2 }
