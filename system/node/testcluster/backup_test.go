//go:build e2e

package testcluster_test

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

// restore runs forebay admin restore for one master.
func restore(t *testing.T, dir, master, file string) (stdout, stderr string, code int) {
	t.Helper()
	return forebayAlone(t, "admin", "restore", file, "--config", filepath.Join(dir, master+".yaml"))
}

// TestBackupAndRestore checks that three masters can be restored from a backup, and that blocks
// cached after the backup are never served as the content of another file. It also checks that
// restore rejects a damaged backup and a non-empty directory.
func TestBackupAndRestore(t *testing.T) {
	c, dir := start(t, 3, 1)
	run := func(want int, args ...string) (string, string) {
		t.Helper()
		out, errs, code := forebay(t, c, args...)
		if code != want {
			t.Fatalf("forebay %v: code %d, want %d\n%s%s", args, code, want, out, errs)
		}
		return out, errs
	}

	put := func(content, path string) {
		t.Helper()
		source := filepath.Join(dir, "source")
		if err := os.WriteFile(source, []byte(content), 0o644); err != nil {
			t.Fatal(err)
		}
		run(0, "fs", "put", "-f", source, path)
	}

	reads := func(want, path string) {
		t.Helper()
		if out, _ := run(0, "fs", "cat", path); out != want {
			t.Errorf("%s has %q, want %q", path, out, want)
		}
	}

	run(0, "fs", "mkdir", "/a")
	put("kept", "/a/file")
	put("one1", "/a/changed")
	run(0, "fs", "setfattr", "-n", "user.colour", "-v", "blue", "/a/file")
	run(0, "policy", "add", "old", "/logs", "--expire", "--yes")
	file := filepath.Join(dir, "masters.backup")
	run(0, "admin", "backup", file)
	if _, errs := run(4, "admin", "backup", file); !strings.Contains(errs, "never replaces") {
		t.Errorf("a second backup to the same file says %q", errs)
	}

	// Cache data under inode IDs and versions that the restored masters will not know.
	put("two2", "/a/changed")
	put("thr3", "/a/changed")
	run(0, "admin", "journal", "quorum", "transfer", "any")
	ready(t, c)

	for i := range 5 {
		put("old"+strconv.Itoa(i), "/a/later-"+strconv.Itoa(i))
	}

	for _, m := range c.Nodes("master") {
		m.Kill()
	}

	if _, errs, code := restore(t, dir, "m1", file); code == 0 || !strings.Contains(errs, "move it away") {
		t.Errorf("restore over a master's state: code %d, %s", code, errs)
	}

	backup, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}

	damaged := filepath.Join(dir, "damaged.backup")
	for _, m := range c.Nodes("master") {
		for _, part := range []string{"journal", "metadata"} {
			if err := os.RemoveAll(filepath.Join(dir, m.Name, part)); err != nil {
				t.Fatal(err)
			}
		}

		flipped := append([]byte(nil), backup...)
		flipped[len(flipped)/2] ^= 1
		for what, bytes := range map[string][]byte{
			"cut off": backup[:len(backup)/2], "flipped": flipped, "empty": nil,
		} {
			if err := os.WriteFile(damaged, bytes, 0o644); err != nil {
				t.Fatal(err)
			}
			if _, errs, code := restore(t, dir, m.Name, damaged); code == 0 || !strings.Contains(errs, "backup") {
				t.Errorf("restore from a backup that is %s: code %d, %s", what, code, errs)
			}
		}

		if out, errs, code := restore(t, dir, m.Name, file); code != 0 {
			t.Fatalf("restore %s: code %d\n%s%s", m.Name, code, out, errs)
		}
	}

	for _, m := range c.Nodes("master") {
		if err := m.Start(); err != nil {
			t.Fatal(err)
		}
	}

	ready(t, c)
	reads("kept", "/a/file")
	if out, _ := run(0, "admin", "held", "ls", "--json"); !strings.Contains(out, `"kind":"policy","name":"old"`) {
		t.Errorf("the held orders are %s", out)
	}

	run(0, "admin", "held", "discard", "policy", "old")
	if out, _ := run(0, "admin", "held", "ls"); out != "" {
		t.Errorf("still held: %s", out)
	}

	// Create files whose inode IDs could collide with those of the files written after the backup.
	for i := range 5 {
		if err := os.WriteFile(filepath.Join(dir, "under", "new-"+strconv.Itoa(i)), []byte("new"+strconv.Itoa(i)),
			0o644); err != nil {
			t.Fatal(err)
		}
	}

	for i := range 5 {
		reads("new"+strconv.Itoa(i), "/new-"+strconv.Itoa(i))
	}

	run(0, "fs", "load", "/a/changed")
	reads("thr3", "/a/changed")
	if out, _ := run(0, "fs", "getfattr", "-n", "user.colour", "/a/file"); !strings.Contains(out, "blue") {
		t.Errorf("its attribute is %q", out)
	}

	put("four", "/a/changed")
	reads("four", "/a/changed")
	noPanics(t, c)
}
