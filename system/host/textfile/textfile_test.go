package textfile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestRead(t *testing.T) {
	path := filepath.Join(t.TempDir(), "f")
	for content, want := range map[string]string{
		"":                         "",
		"aé":                       "aé",
		"\ufeffaé":                 "aé",
		"\xff\xfea\x00\xe9\x00":    "aé",
		"\xfe\xff\x00a\x00\xe9":    "aé",
		"a\xe9":                    "a\xe9",
		"a\x00\xe9\x00":            "read " + path + ": it is not text: save it as UTF-8",
		strings.Repeat("12345", 2): "read " + path + ": it is too large: want a text file of at most 9 bytes",
	} {
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}

		text, err := ReadUpTo(path, 9)
		if err != nil {
			text = []byte(err.Error())
		}
		if string(text) != want {
			t.Errorf("%q gave %q, want %q", content, text, want)
		}
	}

	if _, err := Read(path + "-missing"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a missing file gave %v", err)
	}
}

func TestStreamIsLimited(t *testing.T) {
	in := strings.NewReader("0123456789")
	if _, err := ReadAll(in, 4); err == nil || in.Len() != 5 {
		t.Errorf("got %v, with %d bytes unread", err, in.Len())
	}
}

func TestLines(t *testing.T) {
	if got := Lines([]byte("a\r\n\nb\rc ")); !slices.Equal(got, []string{"a", "", "b", "c "}) {
		t.Errorf("got %q", got)
	}
}
