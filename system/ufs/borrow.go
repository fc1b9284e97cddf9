package ufs

import "io"

// Lender is a file from which a Borrower reads. It is safe for concurrent use.
type Lender interface {
	io.ReaderAt
	// Sent reports that the store has a range, which is then unlikely to be read again.
	Sent(offset, length int64)
}

// Borrower is implemented by writers that would otherwise keep much data in memory.
type Borrower interface {
	// WriteBorrowed is like Write, but file has p at the same offset as the object. The writer may
	// read it from there, in any goroutine, until ReturnBorrowed or Prepare has succeeded. If the
	// file changes meanwhile, the caller must pass the change to Rewrite. All calls have one file.
	WriteBorrowed(p []byte, file Lender) (int, error)
	// ReturnBorrowed waits until the writer no longer needs the file. It may be repeated after an
	// Unavailable error.
	ReturnBorrowed() error
}

// WriteBorrowed calls Borrower.WriteBorrowed, or else Write.
func WriteBorrowed(w Writer, p []byte, file Lender) (int, error) {
	if b, ok := w.(Borrower); ok {
		return b.WriteBorrowed(p, file)
	}
	return w.Write(p)
}

// ReturnBorrowed calls Borrower.ReturnBorrowed if w has it.
func ReturnBorrowed(w Writer) error {
	if b, ok := w.(Borrower); ok {
		return b.ReturnBorrowed()
	}
	return nil
}
