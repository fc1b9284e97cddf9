//go:build e2e

package cli

import (
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/workloads"
)

// TestCacheAdviceAndTrace checks both commands on a real cluster, and that the trace can be
// replayed.
func TestCacheAdviceAndTrace(t *testing.T) { testenv.Virtual(t, testCacheAdviceAndTrace) }

func testCacheAdviceAndTrace(t *testing.T) {
	s := newShell(t)
	dir := t.TempDir()
	trace := filepath.Join(t.TempDir(), "reads.csv")
	local(t, dir, map[string]string{"f": "0123456789"})
	s.ok("fs", "mount", "/m", dir)
	s.prints([]string{"no reads"}, "admin", "cache-advice")
	s.ok("fs", "cat", "/m/f", "/m/f", "/m/f", "/m/f")
	s.prints([]string{"1x (now)", "75.0%", "at most 1%"}, "admin", "cache-advice")
	s.prints([]string{"no reads"}, "admin", "cache-advice", "--window", "10ms")
	s.fails(exitUsage, "admin", "trace", trace, "--sample", "2")
	s.fails(exitExists, "admin", "trace", dir+"/f")
	wantFile(t, dir+"/f", "0123456789")

	ended := make(chan string, 1)
	go func() {
		code, out, errs := forebay(t, s.environ, "admin", "trace", trace, "--duration", "2s")
		ended <- fmt.Sprint(code, " ", out, errs)
	}()

	for len(ended) == 0 {
		s.ok("fs", "cat", "/m/f")
		time.Sleep(100 * time.Millisecond)
	}

	w, err := workloads.Load("replay", "trace="+trace)
	if err != nil {
		t.Fatalf("%v; the command's exit code and output: %s", err, <-ended)
	}

	if files, bytes, _ := w.Size(); files != 1 || bytes != 10 {
		t.Errorf("the trace reads %d files with %d bytes", files, bytes)
	}
}
