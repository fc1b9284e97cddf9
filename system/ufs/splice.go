package ufs

import (
	"context"
	"io"

	"github.com/forebay/forebay/system/dfs"
)

// Extent is a range of one version of an object, or a run of zeros.
type Extent struct {
	Path           string // empty for zeros
	Fingerprint    string // using the extent fails with Stale if the object has another one
	Offset, Length int64
	// Last is set if the object is expected to end with the extent. If it is longer, using the
	// extent fails with Stale; see Condition.Size.
	Last bool
	// Final is set if no data follows the extent in the new object.
	Final bool
}

// SpliceAlignmentBytes is the most that a Writer needs to receive through Write before it can
// splice again. It is the smallest part that S3 allows.
const SpliceAlignmentBytes = 5 << 20

// Splicer is implemented by stores whose writers can splice. Find it with As.
type Splicer interface {
	// CanSplice reports whether the store can copy a range of an object by itself.
	CanSplice() bool
}

// NoSplice implements Writer.Splice for a store that must receive all data.
type NoSplice struct{}

// Splice returns false.
func (NoSplice) Splice(Extent) (bool, error) { return false, nil }

// Append appends e to w, which belongs to the store s, and transfers as little of it as the store
// allows. It returns Stale if the object has changed.
func Append(ctx context.Context, w Writer, s Store, e Extent) error {
	for _, transfer := range []int64{SpliceAlignmentBytes, e.Length} {
		if e.Length == 0 {
			break
		}
		if spliced, err := w.Splice(e); spliced || err != nil {
			return err
		}

		head := e
		head.Length = min(transfer, e.Length)
		head.Last = e.Last && head.Length == e.Length
		if err := Transfer(ctx, w, s, head); err != nil {
			return err
		}
		e.Offset, e.Length = e.Offset+head.Length, e.Length-head.Length
	}
	return nil
}

// Transfer reads e from s and writes it to w. It returns Stale if the object has changed.
func Transfer(ctx context.Context, w io.Writer, s Store, e Extent) error {
	source := io.LimitReader(zeros{}, e.Length)
	if e.Path != "" {
		asked := e.Length
		if e.Last {
			asked++ // That byte must not exist.
		}

		r, err := s.Open(ctx, e.Path, e.Offset, asked)
		if dfs.IsKind(err, dfs.NotFound) {
			return ErrChanged(e)
		} else if err != nil {
			return err
		}
		defer func() { _ = r.Close() }()

		if got := FingerprintOf(r); got != "" && got != e.Fingerprint {
			return ErrChanged(e)
		}
		source = r
	}

	n, err := io.CopyBuffer(w, source, make([]byte, min(max(e.Length, 1), dfs.PageSizeBytes)))
	if err == nil && n != e.Length {
		return ErrChanged(e)
	}
	return err
}

// ErrChanged returns the error for an extent whose object has been changed or removed.
func ErrChanged(e Extent) error {
	return dfs.Errorf(dfs.Stale, "copy from", e.Path, "the object has changed in the under store")
}

// zeros is an endless stream of zeros.
type zeros struct{}

func (zeros) Read(p []byte) (int, error) {
	clear(p)
	return len(p), nil
}
