package ufstest

import (
	"bytes"
	"io"
	"math/rand/v2"
	"sync"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// lender is a file whose content can change, or be erased.
type lender struct {
	mu   sync.Mutex
	data []byte
	// next, if not nil, becomes the content once the first byte has been read twice. For a part, that
	// is after its checksum has been taken.
	next  []byte
	reads int
}

func (l *lender) ReadAt(p []byte, offset int64) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if offset == 0 {
		l.reads++
	}
	if l.reads == 2 && l.next != nil {
		l.data = l.next
	}
	return bytes.NewReader(l.data).ReadAt(p, offset)
}

func (*lender) Sent(_, _ int64) {}

func (l *lender) erase() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.data, l.next = nil, nil
}

func randomBytes(seed byte, size int64) []byte {
	data := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(data) // It never fails.
	return data
}

// testBorrowed writes objects from a file that is taken back, changes, or is lost.
func testBorrowed(t TB, f *fixture) {
	const piece = 1 << 20
	want := randomBytes(1, max(f.o.BigObjectBytes, 2*piece))

	// write lends a prefix of file, calls between, and commits unless that fails.
	write := func(file *lender, lent int, between func(ufs.Writer) error) error {
		w, err := f.s.Create(f.ctx, "new", ufs.CreateOptions{})
		f.ok("create", err)
		defer w.Abort()

		for content := bytes.NewBuffer(file.data[:lent]); content.Len() > 0 && err == nil; {
			_, err = ufs.WriteBorrowed(w, content.Next(piece), file)
		}
		if err == nil {
			err = between(w)
		}
		if err == nil {
			_, err = w.Commit(f.ctx, ufs.CommitOptions{Mode: 0o644})
		}
		return err
	}
	check := func(what string, want []byte) {
		if f.get("new") != string(want) {
			t.Errorf("%s: the object differs", what)
		}
	}

	f.ok("write a small object", write(&lender{data: want}, piece, func(ufs.Writer) error { return nil }))
	check("a small object", want[:piece])

	file := &lender{data: want}
	f.ok("write after the return", write(file, len(want)-100, func(w ufs.Writer) error {
		if err := ufs.ReturnBorrowed(w); err != nil {
			return err
		}

		file.erase()
		_, err := io.Copy(w, bytes.NewReader(want[len(want)-100:]))
		return err
	}))
	check("a returned file", want)

	file = &lender{data: want}
	if write(file, len(want), func(ufs.Writer) error { file.erase(); return nil }) == nil {
		check("a lost file", want)
	}

	changed := randomBytes(2, int64(len(want)))
	err := write(&lender{data: want, next: changed}, len(want), func(w ufs.Writer) (err error) {
		for at := 0; at < len(changed) && err == nil; at += piece {
			err = w.Rewrite(changed[at:min(at+piece, len(changed))], int64(at))
		}
		return err
	})
	if err != nil {
		f.want(dfs.UnsupportedFeature, "rewrite a file that has changed", err)
	} else {
		check("a changed file", changed)
	}
}
