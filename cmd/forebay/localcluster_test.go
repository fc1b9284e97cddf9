//go:build e2e

package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/forebay/forebay/system/host/hosttest"
)

// asForebay is an environment variable that makes the test binary act as the forebay command.
const asForebay = "TEST_BINARY_IS_FOREBAY"

func TestMain(m *testing.M) {
	if os.Getenv(asForebay) != "" {
		main()
	}
	os.Exit(m.Run())
}

// guide is one run of docs/guide/local-cluster.md, in a temporary directory.
type guide struct {
	t        *testing.T
	dir      string // used in place of /tmp/forebay in the guide's commands
	environ  []string
	results  map[string]string // the latest output of each command line
	up       *exec.Cmd
	upOutput *bytes.Buffer // the output of forebay up
}

const guideDir = "/tmp/forebay"

func newGuide(t *testing.T) *guide {
	t.Helper()
	port, err := hosttest.FreePorts(64)
	if err != nil {
		t.Fatal(err)
	}

	r := &guide{t: t, dir: filepath.Join(t.TempDir(), "forebay"), results: make(map[string]string)}
	bin := t.TempDir()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}

	r.file(filepath.Join(bin, "forebay"), 0o755, fmt.Sprintf("#!/bin/sh\nexec '%s' \"$@\"\n", self))
	// "forebay up" reuses the ports in an existing cluster.json. Write that file with free ports.
	layout, _ := json.Marshal(map[string]any{"masters": 1, "workers": 3, "port": port, "capacity": "4GiB"})
	r.file(filepath.Join(r.dir, "cluster.json"), 0o644, string(layout))

	for _, entry := range os.Environ() {
		if !strings.HasPrefix(entry, "FOREBAY_") && !strings.HasPrefix(entry, "PATH=") {
			r.environ = append(r.environ, entry)
		}
	}

	r.environ = append(r.environ, "PATH="+bin+":"+os.Getenv("PATH"), asForebay+"=1",
		fmt.Sprintf("FOREBAY_MASTERS=127.0.0.1:%d", port))
	return r
}

func (r *guide) file(path string, mode os.FileMode, text string) {
	r.t.Helper()
	err := os.MkdirAll(filepath.Dir(path), 0o755)
	if err == nil {
		err = os.WriteFile(path, []byte(text), mode)
	}
	if err != nil {
		r.t.Fatal(err)
	}
}

// guideLines returns the command lines in the guide's first section.
func guideLines(t *testing.T) (lines []string) {
	t.Helper()
	text, err := os.ReadFile("../../docs/guide/local-cluster.md")
	if err != nil {
		t.Fatal(err)
	}

	_, section, ok := strings.Cut(string(text), "\n## Start it and look around\n")
	if !ok {
		t.Fatal("the guide's first section is missing")
	}

	section, _, _ = strings.Cut(section, "\n## ")
	for line := range strings.SplitSeq(section, "\n") {
		if command, indented := strings.CutPrefix(line, "    "); indented {
			lines = append(lines, command)
		}
	}
	return lines
}

func (r *guide) command(ctx context.Context, line string) *exec.Cmd {
	c := exec.CommandContext(ctx, "sh", "-c", strings.ReplaceAll(line, guideDir, r.dir))
	c.Dir, c.Env = "../..", r.environ
	return c
}

// run runs a line and returns its output and exit code.
func (r *guide) run(line string) (out string, code int) {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()

	text, err := r.command(ctx, line).CombinedOutput()
	var exit *exec.ExitError
	switch {
	case errors.As(err, &exit):
		code = exit.ExitCode()
	case err != nil:
		r.t.Fatal(err)
	}

	r.results[line] = string(text)
	return string(text), code
}

// ok runs a line that must succeed.
func (r *guide) ok(line string) string {
	r.t.Helper()
	out, code := r.run(line)
	if code != 0 {
		r.t.Fatalf("%s: exit code %d\n%s", line, code, out)
	}
	return out
}

// until runs a command line repeatedly until the function right accepts its output.
func (r *guide) until(line string, right func(out string) bool) {
	r.t.Helper()
	for range 150 {
		if right(r.ok(line)) {
			return
		}
		time.Sleep(200 * time.Millisecond)
	}
	r.t.Fatalf("%s never printed the expected output:\n%s", line, r.results[line])
}

// start runs forebay up in the background and waits until it is ready.
func (r *guide) start(line string) {
	r.t.Helper()
	r.upOutput = &bytes.Buffer{}
	r.up = r.command(context.Background(), "exec "+line)
	out, err := r.up.StdoutPipe()
	if err != nil {
		r.t.Fatal(err)
	}

	r.up.Stderr = os.Stderr
	if err := r.up.Start(); err != nil {
		r.t.Fatal(err)
	}

	stuck := time.AfterFunc(time.Minute, func() { _ = r.up.Process.Kill() })
	defer stuck.Stop()

	part := make([]byte, 4096)
	for !strings.Contains(r.upOutput.String(), "Ctrl-C stops it") {
		n, err := out.Read(part)
		r.upOutput.Write(part[:n])
		if err != nil {
			r.t.Fatalf("%s ended early: %v\n%s", line, err, r.upOutput)
		}
	}

	go func() { // Drain the output so that the process never blocks on it.
		for err == nil {
			_, err = out.Read(part)
		}
	}()
}

// interrupt sends Ctrl-C to forebay up and waits for it to exit.
func (r *guide) interrupt() {
	r.t.Helper()
	if r.up == nil {
		return
	}

	stuck := time.AfterFunc(time.Minute, func() { _ = r.up.Process.Kill() })
	defer stuck.Stop()

	_ = r.up.Process.Signal(syscall.SIGINT)
	if err := r.up.Wait(); err != nil {
		r.t.Errorf("after Ctrl-C: %v", err)
	}
	r.up = nil
}

// cached parses a line of du output into the total and cached bytes.
func cached(out string) (all, in string) {
	f := strings.Fields(out)
	if len(f) != 8 || f[2] != "cached" {
		return "", "not du's form: " + out
	}
	return f[0], f[1]
}

func allCached(out string) bool { all, in := cached(out); return all == in && all != "0" }

// contains returns a check that a line's output contains all of parts.
func contains(parts ...string) func(r *guide, line string) {
	return func(r *guide, line string) {
		out := r.ok(line)
		for _, part := range parts {
			if !strings.Contains(out, part) {
				r.t.Errorf("%s does not print %q:\n%s", line, part, out)
			}
		}
	}
}

// TestLocalClusterGuide runs the commands of the guide and checks their effects. A command for
// which the test has no check is a failure, so the guide cannot change unnoticed.
func TestLocalClusterGuide(t *testing.T) {
	t.Parallel()
	r := newGuide(t)
	defer r.interrupt()

	const upLine, du = "forebay up --dir " + guideDir + " --workers 3", "forebay fs du /go/src/net"
	seen := map[string]int{}
	checks := map[string]func(r *guide, line string){
		upLine:                             (*guide).checkUp,
		"forebay fs put README.md /readme": contains(),
		"forebay fs ls /":                  (*guide).checkList,
		"forebay fs mount /go $(go env GOROOT) --read-only": func(r *guide, line string) {
			r.ok(line)
			if out := r.ok("forebay --json fs mounts"); !strings.Contains(out, `"readOnly": true`) {
				t.Fatalf("the mount is not read-only: stop before anything is removed\n%s", out)
			}
		},
		du: func(r *guide, line string) {
			if seen[line] > 1 {
				r.until(line, allCached)
			} else if all, in := cached(r.ok(line)); all == "0" || in != "0" {
				t.Errorf("before load: %s of %s bytes are cached, want none", in, all)
			}
		},
		"forebay fs load /go/src/net": func(r *guide, line string) {
			contains("load /go/src/net", "done", " 0 failed")(r, line)
		},
		"forebay fs checksum /go/src/net/net.go":    contains("/go/src/net/net.go"),
		"sha256sum $(go env GOROOT)/src/net/net.go": (*guide).checkSum,
		"forebay fs rm /go/VERSION":                 (*guide).checkRefused,
		"forebay fs load /go/src/fmt":               contains("load /go/src/fmt", "done", " 0 failed"),
		"forebay fs cp -r /go/src/fmt /fmt": func(r *guide, line string) {
			contains("-> /fmt", "done", " 0 failed")(r, line)
			r.ok("diff -r $(go env GOROOT)/src/fmt " + guideDir + "/under/fmt")
		},
		"mkdir /tmp/forebay/cold && forebay fs mount /cold /tmp/forebay/cold": contains(),
		"forebay policy add archive /fmt --move-to /cold --yes":               contains(),
		"forebay policy run":                contains("done", " 0 failed"),
		"forebay fs ls /cold/fmt":           contains("/cold/fmt/print.go"),
		"forebay fs cat /cold/fmt/print.go": contains("package fmt"),
		"forebay policy ls":                 contains("move to /cold"),
		"forebay job history":               contains("/go/src/fmt -> /fmt", "load"),
		"forebay admin report":              contains("leader, serving", "live"),
		"forebay admin doctor":              contains("no problems"),
		"forebay top -n 1":                  contains("3 workers", "hit ratio"),
		"forebay config show --origin":      contains("ORIGIN", "master.address", "environment FOREBAY_MASTERS"),
	}

	for _, line := range guideLines(t) {
		check, known := checks[line]
		if !known {
			t.Fatalf("the guide has a line that this test does not know: %s", line)
		}
		seen[line]++
		check(r, line)
	}

	for line := range checks {
		if seen[line] == 0 {
			t.Errorf("the guide lacks the line: %s", line)
		}
	}

	if t.Failed() {
		return
	}

	// After a restart, ls and du must show the same files and cached bytes.
	r.until("forebay fs ls /", func(out string) bool { return strings.Contains(out, "PERSISTED 100%") })
	files, bytes := r.results["forebay fs ls /"], r.results[du]
	r.interrupt()
	r.start(upLine)
	r.until("forebay fs ls /", func(out string) bool { return out == files })
	r.until(du, func(out string) bool { return out == bytes })
}

// checkUp checks that forebay up prints its state directory and under store.
func (r *guide) checkUp(line string) {
	r.start(line)
	for _, part := range []string{r.dir, filepath.Join(r.dir, "under")} {
		if !strings.Contains(r.upOutput.String(), part) {
			r.t.Errorf("up does not say %q:\n%s", part, r.upOutput)
		}
	}
}

// checkList checks that /readme is listed as persisted and is in the under store.
func (r *guide) checkList(line string) {
	contains("PERSISTED", "/readme")(r, line)
	contains("readme")(r, "ls "+guideDir+"/under")
	if out, code := r.run("cmp README.md " + guideDir + "/under/readme"); code != 0 {
		r.t.Errorf("the under store's file is another one: %s", out)
	}
}

// checkSum compares Forebay's checksum with that of the original file.
func (r *guide) checkSum(line string) {
	want, _, _ := strings.Cut(r.ok(line), " ")
	got, _, _ := strings.Cut(r.results["forebay fs checksum /go/src/net/net.go"], " ")
	if len(want) != 64 || got != want {
		r.t.Errorf("the checksum is %q, the original's %q", got, want)
	}
}

// checkRefused checks that a write to a read-only mount fails with the documented exit code 5.
func (r *guide) checkRefused(line string) {
	out, code := r.run(line)
	if code != 5 || !strings.Contains(out, "read-only") {
		r.t.Errorf("%s: exit code %d, %s", line, code, out)
	}
	r.ok("test -e $(go env GOROOT)/VERSION")
	contains("5", "read-only")(r, "forebay help exit-codes")
}
