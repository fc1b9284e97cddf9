package console

import (
	"context"
	"errors"
	"fmt"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/exitcode"
)

// MuteFailures stops Failures from printing errors, because the caller will report their common
// cause. Any goroutine may call it.
func (con *Console) MuteFailures() { con.muted.Store(true) }

// Failures collects the errors of a command that continues after an error. It prints each error and
// remembers the first. It is not safe for concurrent use.
type Failures struct{ first error }

// Add records and prints err, unless it is nil.
func (f *Failures) Add(con *Console, err error) {
	if err == nil {
		return
	}
	if f.first == nil {
		f.first = err
	}
	if WasPrinted(err) || con.muted.Load() {
		return
	}

	_ = con.Buffered.Flush() // Keep standard output and standard error in order.
	con.PrintError(err)
}

// Result returns the first error, marked as printed, or nil.
func (f *Failures) Result() error {
	if f.first == nil {
		return nil
	}
	return printed{f.first}
}

// printed wraps an error that has already been shown to the user.
type printed struct{ error }

func (p printed) Unwrap() error { return p.error }

// MarkPrinted records that err has already been shown to the user.
func MarkPrinted(err error) error { return printed{err} }

// WasPrinted reports whether err or an error that it wraps has been shown to the user.
func WasPrinted(err error) bool {
	var p printed
	return errors.As(err, &p)
}

// PrintError prints err as one escaped line to standard error.
func (con *Console) PrintError(err error) {
	if errors.Is(err, context.Canceled) && !exitcode.HasKind(err) {
		err = errors.New("interrupted")
	}
	fmt.Fprintf(con.Err, "forebay: %s\n", Escape(err.Error()))
}
