//go:build e2e && linux

package main

import (
	"encoding/json"
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/forebay/forebay/system/host/hosttest"
	"github.com/forebay/forebay/system/testenv"
)

// TestLocalPaths uses the commands on local paths of two standalone mounts.
func TestLocalPaths(t *testing.T) {
	t.Parallel()
	b := newBucket(t, "one/train/a", "first", "one/train/sub/b", "second", "two/train/a", "other")
	m := newMachine(t, ordinaryUser).with(b.variables()...)
	m.ok("mkdir mnt 'mnt 2'; forebay mount s3://data/one mnt --background --cache-dir elsewhere; ln -s mnt/train link")

	for _, path := range []string{"mnt/train", "~/mnt/train/", "link", "link/sub/..", "mnt/../link/."} {
		m.ok("forebay fs ls "+path, "/train/a")
	}
	m.ok("cd mnt/train; forebay fs pin .; forebay fs stat --json a", `"pinned": true`)
	m.ok("forebay job watch $(forebay fs load 'mnt/train/*' --background -q) -m ./mnt", "2 of 2 files")
	m.ok("find mnt -type f | forebay fs load --from-file -; cd mnt; forebay job history", "/train/sub/b")
	m.ok("forebay admin doctor mnt", "no problems")
	m.ok("echo new > file; forebay fs put file mnt/train; forebay fs get mnt/train/file copy; cmp file copy")
	m.ok("forebay fs cp --json mnt/train/a mnt/c; forebay fs mv --json mnt/c mnt/d; forebay fs rm --json mnt/d",
		`"/train/a"`, `"/c"`, `"/d"`)

	// The port changes with the daemon.
	m.signal(syscall.SIGKILL, m.daemon())
	m.ok("forebay fs cat mnt/train/a", "first")

	m.ok("forebay mount s3://data/two 'mnt 2' --background --read-only; forebay fs cat 'mnt 2/train/a'", "other")
	for line, want := range map[string]string{
		"rm -r link":                    "symbolic link outside",
		"rm mnt/train/a /train/sub/b":   "only one kind",
		"cp mnt/train/a /tmp/a":         "only one kind",
		"rm mnt/../train/a":             "not under a FUSE mount",
		"rm 'mnt 2/train/a'":            "read-only",
		"cp 'mnt 2/train/a' mnt/a":      "different stores",
		"rm ~/mnt/train/a -m '[::1]:1'": "no master is running",
	} {
		m.fails("forebay fs "+line, want)
	}

	unreachable := m.with("FOREBAY_MASTERS=127.0.0.1:1")
	unreachable.ok("forebay fs ls ~/mnt/train")
	unreachable.fails("forebay fs rm ~/mnt/train/a", "may have it too")
	b.has("one/train/a", "first")

	m.as(root).fails("forebay fs cat mnt/train/a", "another user")
	m.as(otherUser).fails("forebay fs cat mnt/train/a", "another user")

	m.ok("forebay umount mnt; forebay umount 'mnt 2/'")
	m.noProcessIsLeft()
}

// noProcessIsLeft is like awaitNothingLeft, but does not wait.
func (m *machine) noProcessIsLeft() {
	m.t.Helper()
	if pids := m.processes(); len(pids) > 0 {
		m.t.Fatalf("the processes %v are still running", pids)
	}
	m.fails("grep fuse.forebay /proc/self/mounts")
}

// up starts a cluster, and returns the machine with that cluster configured.
func (m *machine) up() *machine {
	m.t.Helper()
	port, err := hosttest.FreePorts(64)
	must(m.t, err)

	p := m.start(fmt.Sprintf("forebay up --dir cluster --workers 1 --port %d", port), "FOREBAY_MASTERS")
	m.t.Cleanup(func() {
		_ = p.Process.Kill()
		p.wait()
	})
	return m.with(fmt.Sprint("FOREBAY_MASTERS=127.0.0.1:", port))
}

// TestLocalPathsOfCluster checks that a path under a cluster's mount never names the wrong file.
func TestLocalPathsOfCluster(t *testing.T) {
	t.Parallel()
	m := newMachine(t, root)
	configured := m.up()
	configured.ok(`forebay fs mkdir -p /set/sub; forebay fs touch /set/f /set/sub/g /f; mkdir mnt bound
		forebay mount mnt --root /set --staging-dir staging --background; mount --bind mnt/sub bound`)

	m.ok("forebay fs ls ~/mnt bound", "/set/f", "/set/sub/g")
	m.ok("umount bound; ln -s ~/mnt/sub mnt/absolute; ln -s ~/staging mnt/out")
	m.ok("forebay fs ls mnt/absolute", "/set/sub/g")
	m.fails("forebay fs rm mnt/out/mount.log", "not under a FUSE mount")
	m.ok("forebay fs rm mnt/absolute; forebay fs test -f mnt/sub/g")

	configured.ok("forebay fs ls ~/mnt", "/set/f")
	configured.ok("forebay fs mkdir -p ~/mnt -m $FOREBAY_MASTERS; forebay fs touch ~/mnt/f -m $FOREBAY_MASTERS")
	configured.fails("forebay fs rm ~/mnt/f", "too: give a relative path")
	configured.ok("forebay fs rm mnt/f; forebay fs test ~/mnt/f -m $FOREBAY_MASTERS; forebay fs test /f")
	configured.fails("forebay fs test /set/f")

	m.ok("forebay status mnt", "/set", "mounted", "staging/mount.log")
	configured.ok("forebay umount mnt; mkdir store; forebay fs mount /store ~/store")
	configured.ok("forebay mount mnt --write-back --staging-dir staging --background")
	m.ok("echo late > mnt/store/file; forebay umount mnt; cat store/file", "late")
}

// mountStatus has the fields of `forebay status --json` that the tests check.
type mountStatus struct {
	State, Store, Log           string
	UsedBytes, CapacityBytes    int64
	PendingUploads, UnsentFiles int
	HitRatio                    float64
}

// status returns the status of the mount at mnt.
func (m *machine) status() mountStatus {
	m.t.Helper()
	var all []mountStatus
	must(m.t, json.Unmarshal([]byte(m.ok("forebay status mnt --json")), &all))
	return all[0]
}

// TestUnmountWaitsForUploads unmounts while the store is away, and while it refuses a file.
func TestUnmountWaitsForUploads(t *testing.T) {
	t.Parallel()
	b := newBucket(t, "old", "cached")
	m := newMachine(t, ordinaryUser).with(b.variables()...)
	const mount = "forebay mount s3://data mnt --background --write-back"
	m.fails("mkdir mnt; forebay umount mnt", "has not mounted")
	m.ok(mount + "; cat mnt/old; forebay fs cat mnt/old mnt/old; mkdir mnt/dir")
	m.fails("cd mnt; forebay umount .", "busy")
	m.fails("forebay umount mnt/dir", "not a mount point")
	m.ok("forebay __complete umount ''", m.dir+"/mnt")

	b.refuseWrites.Store(true)
	m.ok("echo precious > mnt/new")

	testenv.Eventually(t, "the status is complete", func() error {
		s := m.status()
		if s.State != "mounted" || s.Store != "s3://data" || s.PendingUploads != 1 || s.UsedBytes == 0 ||
			s.CapacityBytes == 0 || s.HitRatio == 0 || !strings.HasSuffix(s.Log, "/mount.log") {
			return fmt.Errorf("it is %+v", s)
		}
		return nil
	})

	m.fails("forebay umount mnt", "1 file(s) are only in")
	m.noProcessIsLeft()

	m.ok(mount)
	b.down.Store(true)
	b.refuseWrites.Store(false)
	first := m.start("forebay umount mnt", "uploading 1 file(s)")
	second := m.start("forebay umount mnt", "the last attempt failed")
	m.signal(syscall.SIGINT, first.Process.Pid)
	if code := first.wait(); code != 130 || m.status().State != "unmounting" {
		t.Fatalf("an interrupt gives the exit code %d and %+v:\n%s", code, m.status(), first.output())
	}

	// Without a waiting command, the daemon would give up during this time.
	m.ok("sleep 25; forebay status", "unmounting")
	b.down.Store(false)
	if code := second.wait(); code != 0 {
		t.Fatalf("exit code %d:\n%s", code, second.output())
	}
	b.has("new", "precious\n")
	m.noProcessIsLeft()
}

// TestCommandsOnBrokenMount checks that no command hangs on a mount that is hung or dead.
func TestCommandsOnBrokenMount(t *testing.T) {
	t.Parallel()
	m := newMachine(t, ordinaryUser)
	m.ok("mkdir -p store/dir mnt; forebay mount store mnt --background")

	m.signal(syscall.SIGSTOP, m.daemon())
	m.ok("forebay status", "hung")
	m.fails("forebay fs rm -r ~/mnt/dir", "does not respond")
	m.fails("forebay umount mnt", "stays mounted")

	m.signal(syscall.SIGSTOP, m.processes()...)
	m.signal(syscall.SIGKILL, m.processes()...)
	m.awaitNoProcess()
	m.ok("forebay status; forebay status mnt/dir", "dead")
	m.fails("forebay fs ls mnt/dir", "has died")
	m.fails("forebay umount mnt", "the dead mount is removed")
	m.noProcessIsLeft()
}

// TestRepeatedSIGTERM checks that a busy mount survives several signals, and then ends cleanly.
func TestRepeatedSIGTERM(t *testing.T) {
	t.Parallel()
	m := newMachine(t, ordinaryUser)
	m.ok("mkdir store mnt")
	p := m.start("forebay mount store mnt", "is mounted")

	sh := m.shell(".")
	sh.run("exec 3> mnt/file; printf before >&3")
	sh.run(fmt.Sprintf("for i in 1 2 3; do kill %d %d; sleep 1.5; done", p.Process.Pid, m.daemon()))
	sh.run("printf after >&3; exec 3>&-")
	if code := p.wait(); code != 0 {
		t.Fatalf("exit code %d:\n%s", code, p.output())
	}
	m.ok("cat store/file; ! grep fuse.forebay /proc/self/mounts", "beforeafter")
}

// TestMountWarnsOfHiddenFiles checks that the terminal gets the warning once.
func TestMountWarnsOfHiddenFiles(t *testing.T) {
	t.Parallel()
	m := newMachine(t, ordinaryUser)
	const cycle, warning = "forebay mount store mnt --background; forebay umount mnt", "mnt is not empty"
	if out := m.ok("mkdir store mnt; " + cycle); strings.Contains(out, warning) {
		t.Errorf("an empty directory gets a warning:\n%s", out)
	}

	background := m.ok("touch mnt/notes; " + cycle)
	p := m.start("forebay mount store mnt", "is mounted")
	m.ok("forebay umount mnt")
	p.wait()
	if strings.Count(background, warning) != 1 || strings.Count(p.output(), warning) != 1 {
		t.Errorf("want one warning from each command:\n%s\n%s", background, p.output())
	}
}

// ordinaryTools runs programs that create private temporary files, in a new directory under mnt.
const ordinaryTools = `src=$(mktemp -d); trap 'rm -r $src' EXIT; export HOME=$src
	mkdir -m 700 $src/tree; echo a > $src/tree/f; (umask 077; echo b > $src/tree/key); tar -C $src -cf $src/t.tar tree
	cd $(mktemp -d -p mnt)
	echo w > $(mktemp -p . | tee $src/name); mv $(cat $src/name) model; sed -i s/w/x/ model; grep -q x model
	cp -a $src/tree copied; tar -xf $src/t.tar; trees="copied tree"
	if command -v rsync; then rsync -a $src/tree/ synced; trees="$trees synced"; fi
	for tree in $trees; do
		diff -r $src/tree $tree; test "$(stat -c %a $tree $tree/key | xargs)" = "700 600"
	done
	git init -q repo; cp model repo; git -C repo add .; git -C repo -c user.name=a -c user.email=a@b commit -qm one
	git clone -q repo clone; git -C clone fsck; cmp model clone/model`

// TestOrdinaryToolsForOtherUsers runs the tools as two users on shared mounts of a bucket, and
// checks that a private file stays private.
func TestOrdinaryToolsForOtherUsers(t *testing.T) {
	t.Parallel()
	testenv.NeedPrograms(t, "git")

	for kind, mounter := range map[string]int{"standalone": ordinaryUser, "cluster": root} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			b := newBucket(t)
			m := newMachine(t, mounter).with(b.variables()...)
			mount := "forebay mount s3://data mnt --background --allow-other --sync 0s"
			m.as(root).ok("echo user_allow_other > fuse.conf; mount --bind fuse.conf /etc/fuse.conf")
			if kind == "cluster" {
				m = m.up()
				m.ok("forebay fs mount /data s3://data --sync 0s -O server_auth=true -O endpoint=" + b.endpoint)
				mount = "forebay mount mnt --root /data --background --allow-other --staging-dir staging"
			}

			other := m.as(otherUser)
			m.ok("chmod 755 .; mkdir mnt; " + mount + "; chmod 1777 mnt")
			m.ok(ordinaryTools)
			other.ok(ordinaryTools)

			m.ok("mkdir mnt/dir; echo open > mnt/dir/open; umask 077; echo secret > mnt/dir/key")
			staysPrivate := func(step, path string) {
				t.Helper()
				m.ok(step+"; cat mnt/"+path, "secret")
				other.ok("cat $(dirname mnt/"+path+")/open", "open")
				other.fails("cat mnt/"+path, "Permission denied")
			}

			b.put("dir/theirs", "")
			staysPrivate("forebay fs ls --sync 0s mnt/dir | grep theirs", "dir/key")
			staysPrivate("echo more >> mnt/dir/key; sync mnt/dir/key", "dir/key")
			staysPrivate("mv mnt/dir/key mnt/dir/renamed", "dir/renamed")
			staysPrivate("mv mnt/dir mnt/moved", "moved/renamed")
			staysPrivate("forebay fs free mnt/moved", "moved/renamed")
			staysPrivate("forebay umount mnt; "+mount, "moved/renamed")
			b.put("moved/renamed", "another secret")
			staysPrivate("forebay fs ls --sync 0s mnt/moved", "moved/renamed")

			other.fails("forebay umount mnt", "another user")
			m.ok("forebay umount mnt")

			if kind == "standalone" {
				m.fails(mount+" -O dir_mode=777", "private files")
				m.ok(mount, "private on another mount")
				staysPrivate("true", "moved/renamed")
				m.ok("forebay umount mnt")
			}
		})
	}
}

// TestUnmountReportsUnsentFile unmounts while the daemon is still trying to send a file, for longer
// than umount waits for the kernel to end the connection.
func TestUnmountReportsUnsentFile(t *testing.T) {
	t.Parallel()
	b := newBucket(t, "old", "cached")
	m := newMachine(t, ordinaryUser).with(b.variables()...)
	m.ok("mkdir mnt; mkfifo go; forebay mount s3://data mnt --background --soft --timeout 14s")

	writer := m.start("bash -c 'exec 5>mnt/old; echo ready; read <go; echo precious >&5'", "ready")
	b.down.Store(true)
	m.ok("echo >go")
	writer.wait()

	m.fails("forebay umount mnt", "did not reach the store")
	m.noProcessIsLeft()
}
