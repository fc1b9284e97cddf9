package oracle

import (
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/forebay/forebay/system/dfs"
)

// Registers checks that metadata and file contents are linearizable across clients. A register is a
// counter, stored in a file or an extended attribute, that one writer at a time increments. A read
// that starts after a value was acknowledged, or returned by another read, must return that value
// or a later one. A read must never return a value that was not written.
//
// A failed write may take effect at any later time, even after acknowledged writes, so a read may
// always return its value. A register is no longer written after maxIndeterminate failed writes.
type Registers struct {
	log       *Log
	registers []register
}

type register struct {
	// The field started is the highest value that any write has attempted. The field observed is
	// the highest value that was acknowledged or read.
	started, observed uint64
	by                string // by describes the client that first saw observed, for violation messages.
	indeterminate     []uint64
	writing           bool
}

// maxIndeterminate limits the failed writes per register. A read may always return the value of a
// failed write, so too many of them would make the check meaningless.
const maxIndeterminate = 8

// NewRegisters returns n registers with the value 0.
func NewRegisters(book *Log, n int) *Registers {
	return &Registers{log: book, registers: make([]register, n)}
}

// Len returns the number of registers.
func (o *Registers) Len() int { return len(o.registers) }

// BeginWrite starts a write to register i and returns the value to write. It returns false if
// another write is in progress or too many have failed.
func (o *Registers) BeginWrite(i int) (number uint64, ok bool) {
	b := &o.registers[i]
	if b.writing || len(b.indeterminate) >= maxIndeterminate {
		return 0, false
	}
	b.writing = true
	b.started++
	return b.started, true
}

// EndWrite records the outcome of a write.
func (o *Registers) EndWrite(i, client int, number uint64, err error) {
	b := &o.registers[i]
	b.writing = false
	if err != nil {
		b.indeterminate = append(b.indeterminate, number)
		return
	}
	b.observe(number, client, "wrote", o.log.Now())
}

// observe records the highest value observed so far and the first client that observed it.
func (b *register) observe(number uint64, client int, how string, now time.Duration) {
	if number > b.observed {
		b.observed = number
		b.by = fmt.Sprintf("client %d %s it by %v", client, how, now)
	}
}

// RegisterRead is a read in progress.
type RegisterRead struct {
	i, client int
	minValue  uint64
	by        string
	began     time.Duration
}

// BeginRead starts a read of register i.
func (o *Registers) BeginRead(i, client int) RegisterRead {
	return RegisterRead{
		i: i, client: client, minValue: o.registers[i].observed, by: o.registers[i].by, began: o.log.Now(),
	}
}

// EndRead checks the value that a read returned.
func (o *Registers) EndRead(l RegisterRead, text []byte) {
	b := &o.registers[l.i]
	number, err := strconv.ParseUint(string(text), 10, 64)
	switch {
	case err != nil:
		o.log.Report("registers", "client %d: register %d contains %q", l.client, l.i, text)
	case number > b.started:
		o.log.Report("registers", "client %d: register %d contains %d, but the last value written is %d",
			l.client, l.i, number, b.started)
	case number < l.minValue && !slices.Contains(b.indeterminate, number):
		o.log.Report("registers", "client %d: register %d returned %d to a read that started at %v, but %s (value %d)",
			l.client, l.i, number, l.began, l.by, l.minValue)
	}

	if err == nil {
		b.observe(number, l.client, "saw", o.log.Now())
	}
}

// EndReadNotFound checks a read that found no register, which is valid only before any value was
// observed.
func (o *Registers) EndReadNotFound(l RegisterRead, err error) {
	if l.minValue > 0 {
		o.log.Report("registers", "client %d: register %d is missing (%v), but %s (value %d)",
			l.client, l.i, err, l.by, l.minValue)
	}
}

// Path returns the path of register i.
func (o *Registers) Path(i int) dfs.Path { return dfs.Path("/boards/b" + strconv.Itoa(i)) }

// InContent reports whether register i is stored as the content of a file, rather than as an
// extended attribute of a directory. The upper half of the registers are files.
func (o *Registers) InContent(i int) bool { return i >= (len(o.registers)+1)/2 }
