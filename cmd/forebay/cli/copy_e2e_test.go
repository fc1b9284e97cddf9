//go:build e2e

package cli

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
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
