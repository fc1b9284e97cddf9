//go:build e2e

package cli

import (
	"context"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/forebay/forebay/system/testenv"
)

// TestPipes checks that put reads a named pipe, and that an interrupt ends the wait for its writer.
func TestPipes(t *testing.T) {
	s, at := newShellWithDir(t)
	pipe := filepath.Join(t.TempDir(), "pipe")
	if err := syscall.Mkfifo(pipe, 0o600); err != nil {
		t.Fatal(err)
	}

	go func() {
		if f, err := os.OpenFile(pipe, os.O_WRONLY, 0); err == nil {
			_, _ = io.WriteString(f, "through a pipe")
			_ = f.Close()
		}
	}()

	s.ok("fs", "put", pipe, at+"/piped")
	s.play(at, "", []step{{line: "fs cat AT/piped", out: "through a pipe"}})
	ctx, interrupt := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer interrupt()

	ended := make(chan int, 1)
	go func() {
		code, _, _ := s.with(ctx, strings.NewReader(""), "fs", "put", pipe, at+"/silent")
		ended <- code
	}()

	select {
	case code := <-ended:
		if code == exitOK {
			t.Error("put succeeded on a pipe without a writer")
		}
	case <-time.After(20 * time.Second):
		t.Fatal("put ignored the interrupt while waiting for the pipe")
	}

	if f, err := os.OpenFile(pipe, os.O_WRONLY|syscall.O_NONBLOCK, 0); err == nil {
		// Unblock the goroutine that is still opening the pipe.
		_ = f.Close()
	}
	s.play(at, "", []step{{line: "fs test AT/silent", code: exitError}})
}

// TestManyFilesInParallel checks that a tree with more files than the concurrency limit survives a
// round trip through put, cp and get.
func TestManyFilesInParallel(t *testing.T) { testenv.Virtual(t, testManyFilesInParallel) }

func testManyFilesInParallel(t *testing.T) {
	s, at := newShellWithDir(t)
	dir := t.TempDir()
	want := map[string]string{}
	for i := range 120 {
		name := fmt.Sprintf("d%d/f%03d", i%7, i)
		want[name], want[filepath.Dir(name)] = strings.Repeat(fmt.Sprint(i), i*10), "dir"
		local(t, dir, map[string]string{name: want[name]})
	}

	for _, jobs := range []string{"1", "16"} {
		back := filepath.Join(t.TempDir(), "back")
		s.ok("fs", "put", "-r", "-j", jobs, dir, at+"/in"+jobs)
		s.ok("fs", "cp", "-r", at+"/in"+jobs, at+"/cp"+jobs)
		s.ok("fs", "get", "-r", "-j", jobs, at+"/cp"+jobs, back)
		if got := contents(t, back); !maps.Equal(got, want) {
			t.Errorf("-j %s: the tree differs after the round trip: %d entries, want %d", jobs, len(got), len(want))
		}
		s.play(at, "", []step{{line: "fs load AT/cp" + jobs, has: "120 of 120 files done"}})
	}
}
