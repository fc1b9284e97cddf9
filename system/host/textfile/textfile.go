// Package textfile reads the text files that people give to Forebay, such as configurations, tokens
// and lists. It is the one place where their bytes become text.
package textfile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// MaxBytes is the limit for files of settings or credentials. A larger one was named by mistake.
const MaxBytes = 4 << 20

// The errors for input that is not what the user meant to give.
var (
	ErrNotText  = errors.New("it is not text: save it as UTF-8")
	ErrTooLarge = errors.New("it is too large")
)

// NewReader removes a byte order mark from in, and converts the UTF-16 that it announces to UTF-8.
// Input without a mark is unchanged.
func NewReader(in io.Reader) io.Reader {
	return transform.NewReader(in, unicode.BOMOverride(transform.Nop))
}

// Read returns the text of a file of at most MaxBytes. Its errors are of type *fs.PathError.
func Read(path string) ([]byte, error) { return ReadUpTo(path, MaxBytes) }

// ReadUpTo is like Read with another limit. It reads nothing of a regular file that is too large.
func ReadUpTo(path string, maxBytes int64) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()

	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if info.Size() > maxBytes {
		return nil, &fs.PathError{Op: "read", Path: path, Err: errTooLarge(maxBytes)}
	}

	text, err := ReadAll(f, maxBytes)
	if _, named := errors.AsType[*fs.PathError](err); err != nil && !named {
		err = &fs.PathError{Op: "read", Path: path, Err: err}
	}
	return text, err
}

// ReadAll returns the text of in. It stops with an error after maxBytes, or at a NUL.
func ReadAll(in io.Reader, maxBytes int64) ([]byte, error) {
	limited := &io.LimitedReader{R: in, N: maxBytes + 1}
	text, err := io.ReadAll(textOnly{NewReader(limited)})
	if err != nil {
		return nil, err
	}
	if limited.N == 0 {
		return nil, errTooLarge(maxBytes)
	}
	return text, nil
}

func errTooLarge(maxBytes int64) error {
	return fmt.Errorf("%w: want a text file of at most %d bytes", ErrTooLarge, maxBytes)
}

// textOnly fails at the first NUL.
type textOnly struct{ io.Reader }

func (r textOnly) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	if bytes.IndexByte(p[:n], 0) >= 0 {
		return 0, ErrNotText
	}
	return n, err
}

var lineEnds = strings.NewReplacer("\r\n", "\n", "\r", "\n")

// Lines splits text at each LF, CRLF or CR.
func Lines(text []byte) []string {
	return strings.Split(lineEnds.Replace(string(text)), "\n")
}

// CheckLine returns an error that names a line if it is not UTF-8. The readers do not check that,
// because some formats allow any bytes in a comment.
func CheckLine(number int, line string) error {
	if utf8.ValidString(line) {
		return nil
	}
	return fmt.Errorf("line %d is in another encoding than UTF-8: save the file as UTF-8", number)
}
