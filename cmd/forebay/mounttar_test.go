//go:build e2e && linux

package main

import (
	"archive/tar"
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/testenv"
)

// entry is a member of an archive. The name of a directory ends with a slash.
type entry struct{ name, content string }

// sourceTree returns about 1,000 entries, in the order of tar -c. As in a tree of source code, most
// directories are small, and some files are empty.
func sourceTree() (entries []entry) {
	directory := func(dir string, files int) {
		entries = append(entries, entry{name: dir})
		for i := range files {
			name := fmt.Sprintf("%sfile%d.py", dir, i)
			lines := len(entries) % 20 // Every twentieth file is empty.
			entries = append(entries, entry{name, strings.Repeat(name+"\n", lines)})
		}
	}

	directory("tree/", 10)
	for i := range 80 {
		directory(fmt.Sprintf("tree/small%d/", i), i%6)
	}

	for i := range 5 {
		dir := fmt.Sprintf("tree/deep%d/", i)
		for range 10 {
			directory(dir, 2)
			dir += "sub/"
		}
	}

	for i := range 16 {
		directory(fmt.Sprintf("tree/medium%d/", i), 20)
	}

	directory("tree/large/", 225)
	return entries
}

// writeArchive writes entries to a tar file.
func writeArchive(t *testing.T, path string, entries []entry) {
	t.Helper()
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	for _, e := range entries {
		header := &tar.Header{Name: e.name, Size: int64(len(e.content)), Mode: 0o644, ModTime: time.Unix(1e9, 0)}
		if strings.HasSuffix(e.name, "/") {
			header.Mode = 0o755
		}

		must(t, w.WriteHeader(header))
		_, err := w.Write([]byte(e.content))
		must(t, err)
	}

	must(t, w.Close())
	must(t, os.WriteFile(path, archive.Bytes(), 0o644))
}

// TestMountStoreTarRequests counts the requests of tar -x on a mount with the default settings.
func TestMountStoreTarRequests(t *testing.T) {
	t.Parallel()
	const maxPerEntry = 1.5
	b := newBucket(t)
	m := newMachine(t, ordinaryUser).with(b.variables()...)
	entries := sourceTree()
	writeArchive(t, filepath.Join(m.dir, "tree.tar"), entries)
	m.ok("mkdir mnt; forebay mount s3://data mnt --background")

	// The count includes the unmount, so that a deferred request is not free.
	b.requests.Store(0)
	m.within(10 * time.Minute).ok("tar -xf tree.tar -C mnt; fusermount3 -u mnt")
	m.awaitNothingLeft()

	// After a pause, which a busy machine causes at random, a name rightly costs two requests more.
	requests, pauses := b.requests.Load(), b.pauses.Load()
	perEntry := float64(requests-2*pauses) / float64(len(entries))
	t.Logf("%d requests and %d pauses for %d entries: %.2f per entry", requests, pauses, len(entries), perEntry)
	if perEntry > maxPerEntry {
		t.Errorf("want at most %v requests per entry", maxPerEntry)
	}

	for _, e := range entries {
		if !strings.HasSuffix(e.name, "/") {
			b.has(e.name, e.content)
		}
	}
}

// TestMountStoreTreeRequests counts the requests of rsync -a, and of both ways to remove a tree.
func TestMountStoreTreeRequests(t *testing.T) {
	t.Parallel()
	testenv.NeedPrograms(t, "rsync")
	const files = 400
	b := newBucket(t)
	m := newMachine(t, ordinaryUser).with(b.variables()...)
	m.ok(fmt.Sprintf("for i in $(seq %d); do mkdir -p tree/$((i %% 4)); echo $i > tree/$((i %% 4))/$i; done", files))
	m.ok("mkdir mnt; forebay mount s3://data mnt --background")

	// After a pause, which a busy machine causes at random, a file rightly costs up to six requests more.
	costs := func(command string, maxPerFile float64) {
		t.Helper()
		b.requests.Store(0)
		b.pauses.Store(0)
		m.within(10 * time.Minute).ok(command)
		requests, pauses := b.requests.Load(), b.pauses.Load()
		t.Logf("%s: %d requests and %d pauses", command, requests, pauses)
		if float64(requests-6*pauses) > maxPerFile*files {
			t.Errorf("want at most %v requests per file", maxPerFile)
		}
	}

	costs("rsync -a tree mnt/", 4)
	b.has("tree/1/1", "1\n")
	m.ok("diff -r tree mnt/tree; cp -r tree mnt/second")
	costs("rm -rf mnt/tree", 1.5)
	costs("forebay fs rm -r mnt/second", 0.15)
	m.ok(`test -z "$(ls mnt)"; fusermount3 -u mnt`)
	m.awaitNothingLeft()
}
