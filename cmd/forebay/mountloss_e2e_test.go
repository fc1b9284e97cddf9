//go:build e2e

package main

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs/ufstest/s3fake"
)

// TestMountStaysUnlessAsked checks that neither a closed terminal nor the death of the supervisor
// sends later writes into the directory beneath the mount.
func TestMountStaysUnlessAsked(t *testing.T) {
	t.Parallel()
	m := newMachine(t, ordinaryUser)
	m.ok("mkdir store mnt")
	p := m.start("forebay mount store mnt", "is mounted")

	m.signal(syscall.SIGHUP, p.Process.Pid, m.daemon())
	m.ok("sleep 1; echo one >mnt/one; cat store/one", "one")

	m.signal(syscall.SIGKILL, p.Process.Pid)
	m.ok("sleep 1; echo two >mnt/two; cat store/two", "two")
	m.ok("forebay umount mnt")
	p.wait()
}

// startUnflushed starts a program that writes n bytes to a new file, and never closes it.
func (m *machine) startUnflushed(path string, flags, n int) *process {
	const program = `perl -e 'sysopen F, "%s", %d; syswrite F, "x" x %d; warn "written"; sleep 600'`
	return m.start(fmt.Sprintf(program, path, os.O_WRONLY|os.O_CREATE|flags, n), "written")
}

// TestKilledMountLeavesNothing checks that the next mount shows none of the files that a killed one
// was creating, and aborts their uploads.
func TestKilledMountLeavesNothing(t *testing.T) {
	t.Parallel()
	b := newBucket(t, "old", "kept")
	m := newMachine(t, root).with(b.variables()...)
	uploads := func() (n int) {
		for u := range b.client.ListIncompleteUploads(t.Context(), "data", "", true) {
			must(t, u.Err)
			n++
		}
		return n
	}
	records := func() (n int) {
		for o := range b.client.ListObjects(t.Context(), "data", minio.ListObjectsOptions{}) {
			if strings.Contains(o.Key, "upload-") {
				n++
			}
		}
		return n
	}

	m.ok("mkdir mnt")
	p := m.start("forebay mount s3://data mnt", "is mounted")
	writers := []*process{
		m.startUnflushed("mnt/small", 0, 7), m.startUnflushed("mnt/exclusive", os.O_EXCL, 7),
		m.startUnflushed("mnt/large", os.O_EXCL, 60<<20),
	}
	testenv.Until(t, "the large file is being uploaded", func() bool { return uploads() == 1 && records() == 1 })

	m.signal(syscall.SIGSTOP, p.Process.Pid)
	m.signal(syscall.SIGKILL, m.daemon(), p.Process.Pid)
	p.wait()
	for _, w := range writers {
		must(t, w.Process.Kill())
		w.wait()
	}
	m.awaitNoProcess()

	m.ok("forebay mount s3://data mnt --background", "3 file(s) with writes")
	if out := m.ok("ls mnt"); strings.TrimSpace(out) != "old" {
		t.Errorf("the next mount lists %q", out)
	}
	if n := uploads(); n != 0 {
		t.Errorf("%d uploads are left", n)
	}
	m.fails("forebay umount mnt", "3 file(s) with writes")
}

// TestUnsentFilesOfClusterMount checks that doctor, status and umount report the same files.
func TestUnsentFilesOfClusterMount(t *testing.T) {
	t.Parallel()
	m := newMachine(t, root).up()
	m.ok("mkdir mnt; mkdir -m 700 staging; forebay mount mnt --staging-dir staging --background")
	m.ok("forebay admin doctor mnt", "no problems")

	m.ok("echo rows >staging/unsent-1-results")
	m.ok("forebay status mnt --json", `"unsentFiles": 1`)
	m.fails("forebay admin doctor mnt", "1 file(s) with writes")
	m.fails("forebay umount mnt", "1 file(s) with writes")
}

// TestMountSparesOpenFile checks that a mount does not replace a file that another program is
// writing in a directory store.
func TestMountSparesOpenFile(t *testing.T) {
	t.Parallel()
	m := newMachine(t, ordinaryUser)
	m.ok("mkdir store mnt; echo a >store/log; forebay mount store mnt --background")

	sh := m.shell(".")
	sh.run("exec 3>>store/log")
	m.fails("echo b >>mnt/log", "busy")
	m.fails("sed -i s/a/b/ mnt/log", "busy")
	m.fails("echo b | forebay fs put -f - mnt/log", "open for writing")

	sh.run("echo c >&3; exec 3>&-")
	m.ok("echo d >>mnt/log; cat store/log; forebay umount mnt", "a\nc\nd\n")
}

// TestOversizedFileBlocksNoOthers checks that a mount accepts writes after a file that was too
// large has left an unsent copy, which is larger than the disk's free space.
func TestOversizedFileBlocksNoOthers(t *testing.T) {
	t.Parallel()
	m := newMachine(t, root)
	m.ok("mkdir store mnt disk; mount -t tmpfs -o size=32m,mode=700 tmpfs disk; head -c 20M /dev/zero >disk/unsent-1-a")
	m.ok("forebay mount store mnt --background --write-back --staging-dir disk; echo small >mnt/small")
	m.fails("forebay umount mnt", "1 file(s) with writes")
	m.ok("cat store/small", "small")
}

// TestRemovedUnsentFileStaysAway checks that a new file is not uploaded after its writer has tried
// to remove it, or has replaced its directory.
func TestRemovedUnsentFileStaysAway(t *testing.T) {
	t.Parallel()
	c := startOutageCluster(t)
	m, dir := c.mount("soft", "--soft")
	destinations := func() int {
		files, _ := filepath.Glob(filepath.Join(m.Dir(), "staging", "destination-*"))
		return len(files)
	}

	cleanups := map[string]string{
		"named": "rm -f named/f", "pattern": "rm -f pattern/*", "tree": "rm -rf tree; mkdir tree",
		"moved": "mv moved old; mkdir moved", "wanted": "ls wanted",
	}
	var writers []*writer
	for name := range cleanups {
		c.must(os.Mkdir(filepath.Join(dir, name), 0o755))
		writers = append(writers, c.startWriter(filepath.Join(dir, name, "f"), []byte("rows")))
	}

	c.store.Fail(func(r *http.Request) *s3fake.Failure {
		if r.Method == http.MethodPut && strings.HasSuffix(r.URL.Path, "/f") {
			return &s3fake.Failure{Status: http.StatusForbidden, Code: "AccessDenied"}
		}
		return nil
	})
	for _, w := range writers {
		if w.finish(nil) == nil {
			t.Fatalf("%v has succeeded", w.cmd.Args)
		}
	}
	testenv.UntilWithin(t, time.Minute, "the files are unsent", func() bool { return destinations() == len(cleanups) })

	for _, cleanup := range cleanups {
		c.must(runProgram("sh", "-c", "cd "+dir+" && "+cleanup))
	}

	c.store.Fail(nil)
	testenv.UntilWithin(t, 2*time.Minute, "all files are dealt with", func() bool { return destinations() == 0 })
	for name := range cleanups {
		if c.has(name+"/f", "rows") != (name == "wanted") {
			t.Errorf("after %q, the store is wrong about the file:\n%s", cleanups[name], m.Log(20))
		}
	}
}

// TestWriteBackRenameOutlastsOutage checks that the rename of a directory waits for the uploads
// below it, however long the store is away.
func TestWriteBackRenameOutlastsOutage(t *testing.T) {
	t.Parallel()
	c := startOutageCluster(t)
	_, dir := c.mount("back", "--write-back")
	c.must(os.Mkdir(dir+"/step.tmp", 0o755))

	w := c.startWriter(dir+"/step.tmp/model", []byte("weights"))
	c.store.Fail(func(*http.Request) *s3fake.Failure { return &s3fake.Failure{HangUp: true} })
	c.must(w.finish(nil))

	defer time.AfterFunc(25*time.Second, func() { c.store.Fail(nil) }).Stop()
	c.must(runProgram("mv", dir+"/step.tmp", dir+"/step"))
	if !c.has("step/model", "weights") {
		t.Error("the store lacks the renamed file")
	}
}
