package inodestore

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
)

// TestScrub checks that a checkpoint has no replaced record, although that was flushed.
func TestScrub(t *testing.T) { testenv.Virtual(t, testScrub) }

func testScrub(t *testing.T) {
	const old, current = "T4mZ8qLc2XvR9hWb6NsK", "j7Yd3Gp5Fu1E" // Neither can be compressed.
	dir := t.TempDir()
	s, err := OpenPebble(host.NewReal(), filepath.Join(dir, "store"), Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()

	for i, value := range []string{old, current} {
		put := func(b Batch) { b.PutRecord(TableMount, []byte("key"), []byte(value)) }
		if err := errors.Join(s.Apply(uint64(i+1), put), s.Flush()); err != nil {
			t.Fatal(err)
		}
	}

	if err := Scrub(t.Context(), s, TableMount); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Checkpoint(filepath.Join(dir, "copy")); err != nil {
		t.Fatal(err)
	}

	var all []byte
	files, _ := filepath.Glob(filepath.Join(dir, "copy", "*"))
	for _, name := range files {
		content, _ := os.ReadFile(name)
		all = append(all, content...)
	}
	if hasOld := bytes.Contains(all, []byte(old)); hasOld || !bytes.Contains(all, []byte(current)) {
		t.Errorf("the checkpoint lacks the current record, or has the old one (%v)", hasOld)
	}
}
