//go:build e2e

package cli

import (
	"archive/tar"
	"compress/gzip"
	"encoding/json"
	"io"
	"os"
	"path"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/admincmd"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/testenv"
)

// TestTop checks that reads appear in top, under the file's path.
func TestTop(t *testing.T) { testenv.Virtual(t, testTop) }

func testTop(t *testing.T) {
	s := newShell(t)
	dir := t.TempDir()
	local(t, dir, map[string]string{"hot": strings.Repeat("x", 1000)})
	s.ok("fs", "mount", "/m", dir)
	s.fails(exitUsage, "top", "--interval", "0s")
	s.prints([]string{"hit ratio -", "WORKER"}, "top", "-n", "2", "-d", "100ms")

	var a admin.Activity
	for deadline := time.Now().Add(30 * time.Second); len(a.HotFiles) == 0 && time.Now().Before(deadline); {
		s.ok("fs", "cat", "/m/hot")
		time.Sleep(100 * time.Millisecond)
		if err := json.Unmarshal([]byte(s.ok("top", "-n", "1", "--json")), &a); err != nil {
			t.Fatal(err)
		}
	}

	if len(a.HotFiles) != 1 || a.HotFiles[0].Path != "/m/hot" || admincmd.ReadRate(a.Now) == 0 {
		t.Errorf("got %+v", a)
	}
}

// TestCollect checks that a bundle has each server's files and no secrets, and that it is written
// even if a master is down.
func TestCollect(t *testing.T) { testenv.Virtual(t, testCollect) }

func testCollect(t *testing.T) {
	s := newShell(t)
	name := filepath.Join(t.TempDir(), "bundle.tar.gz")
	var report admin.Report
	if err := json.Unmarshal([]byte(s.ok("admin", "report", "--json")), &report); err != nil {
		t.Fatal(err)
	}

	s.environ = append(s.environ, "FOREBAY_MASTER_ROOT_URI=s3://user:hunter2@bucket")
	s.fails(exitError, "admin", "collect", name, "-m", report.Leader+",127.0.0.1:1")
	s.fails(exitExists, "admin", "collect", name)
	file, err := os.Open(name)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()

	plain, err := gzip.NewReader(file)
	if err != nil {
		t.Fatal(err)
	}

	byName := map[string]string{}
	for archive := tar.NewReader(plain); ; {
		header, err := archive.Next()
		if err == io.EOF {
			break
		} else if err != nil {
			t.Fatal(err)
		}

		text, _ := io.ReadAll(archive)
		if strings.Contains(string(text), "hunter2") || (path.Ext(header.Name) == ".json" && !json.Valid(text)) {
			t.Errorf("%s has a secret, or is invalid:\n%s", header.Name, text)
		}
		byName[path.Base(header.Name)] += string(text)
	}

	for name, want := range map[string]string{
		"errors.txt": "127.0.0.1:1", "metrics.txt": "forebay_worker_tier_used_bytes", "log.txt": "leading",
		"goroutines.txt": "followLeadership", "settings.json": "worker.eviction", "client.json": "user:***@bucket",
	} {
		if !strings.Contains(byName[name], want) {
			t.Errorf("%s lacks %q", name, want)
		}
	}
}

func TestRedact(t *testing.T) {
	for text, want := range map[string]string{
		`error="GET https://u:pw@host/a" n=1`:                    `error="GET https://u:***@host/a" n=1`,
		`"https://h/b?X-Amz-Signature=0123456789abcdef0123&x=1"`: `"https://h/b?X-Amz-Signature=***&x=1"`,
		`secret_key=abc path=/a`:                                 `secret_key=*** path=/a`,
		`Authorization: Bearer 0123456789abcdef0123 sent`:        `Authorization: Bearer *** sent`,
		`invalid eyJhbGc.eyJzdWI.c2ln`:                           `invalid ***`,
	} {
		if got := string(admincmd.Redact([]byte(text))); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

// TestNoCluster checks that a command does not retry for client.timeout if no master is listening,
// and prints one line that says so.
func TestNoCluster(t *testing.T) {
	environ := []string{"FOREBAY_MASTERS=127.0.0.1:1,127.0.0.1:2", "FOREBAY_CLIENT_TIMEOUT=1h"}
	for _, args := range [][]string{
		{"fs", "ls", "/a", "/b"}, {"job", "ls"}, {"admin", "report"}, {"top"}, {"mount", "none"},
	} {
		testenv.RunVirtual(t, strings.Join(args, " "), func(t *testing.T) {
			code, _, errs := forebay(t, environ, args...)
			if code != exitUnavailable || strings.Count(errs, "\n") != 1 || !strings.Contains(errs, "forebay up") {
				t.Errorf("exit code %d: %s", code, errs)
			}
		})
	}
}
