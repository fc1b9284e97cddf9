//go:build e2e && linux

package main

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/forebay/forebay/system/host/hosttest"
	"github.com/forebay/forebay/system/ufs/ufstest/s3fake"
)

// withKey returns m with the variables for a key of server.
func withKey(m *machine, server *s3fake.Server, key string) *machine {
	return m.with("AWS_ENDPOINT_URL="+server.Options()["endpoint"], "AWS_REGION=us-east-1",
		"AWS_ACCESS_KEY_ID="+key, "AWS_SECRET_ACCESS_KEY=x")
}

// TestMountStoreNewKey checks that a new key keeps the data, modes, pins and pending files of the
// cache, and that a key with fewer permissions gets nothing from it that the store would refuse.
func TestMountStoreNewKey(t *testing.T) {
	t.Parallel()
	server := s3fake.Start(t)
	for _, key := range []string{"open/a", "open/b", "hidden/a", "unreadable/a", "unlisted/a"} {
		server.Put(key, "data of "+key)
	}

	var gets atomic.Int64
	server.Fail(func(r *http.Request) *s3fake.Failure {
		key := strings.TrimPrefix(r.URL.Path, "/bucket/")
		prefix := r.URL.Query().Get("prefix")
		signedBy := func(id string) bool { return strings.Contains(r.Header.Get("Authorization"), "="+id+"/") }
		secret := strings.HasPrefix(key+prefix, "hidden/") || strings.HasPrefix(key, "un") || key == "open/b"
		writes := r.Method != http.MethodGet && r.Method != http.MethodHead
		if (signedBy("narrow") && secret) || (signedBy("old") && writes) {
			return &s3fake.Failure{Status: http.StatusForbidden, Code: "AccessDenied"}
		}

		if r.Method == http.MethodGet && strings.HasSuffix(key, "/a") {
			gets.Add(1)
		}
		return nil
	})

	m := newMachine(t, root)
	const mount = "forebay mount s3://bucket mnt --sync never"
	const readAll = "ls mnt mnt/open mnt/hidden mnt/unreadable; cat mnt/open/* mnt/hidden/a mnt/un*/a"
	m.ok("mkdir mnt")

	p := withKey(m, server, "old").start(mount+" --write-back", "is mounted")
	m.ok(readAll + "; chmod +x mnt/open/a mnt/unreadable/a; chmod 600 mnt/hidden/a mnt/unlisted/a")
	m.ok("echo mine > mnt/pending; forebay fs pin mnt/open/a")
	m.crash(p)

	gets.Store(0)
	withKey(m, server, "new").ok(mount + " --background")
	m.ok(readAll+"; test -x mnt/open/a; forebay fs stat --json mnt/open/a", `"pinned": true`)
	m.ok("umount mnt")
	m.awaitNothingLeft()
	if got, _ := server.Get("pending"); got != "mine\n" || gets.Load() != 0 {
		t.Fatalf("the pending file is %q in the store, and %d files were fetched again", got, gets.Load())
	}

	withKey(m, server, "narrow").ok(mount+" --background; test -x mnt/unreadable/a; cat mnt/open/a", "data of open/a")
	for _, line := range []string{
		"ls mnt/hidden", "cat mnt/hidden/a", "cat mnt/unreadable/a", "cat mnt/unlisted/a", "cat mnt/open/b",
	} {
		m.fails(line, "Permission denied")
	}
	if n := gets.Load(); n != 0 {
		t.Errorf("%d files were fetched again", n)
	}

	withKey(m, server, "new").ok("umount mnt; "+mount+" --background; "+readAll, "data of hidden/a")
	m.ok("stat -c %a mnt/hidden/a mnt/unlisted/a; umount mnt", "600\n600")
}

// TestMountStoreOffline checks that the cache of an unreachable bucket is served without waiting,
// only to its own credentials, and that pending files are uploaded when the bucket returns.
func TestMountStoreOffline(t *testing.T) {
	t.Parallel()
	b := newBucket(t, "cached", "in the cache", "other", "only in the store", "dir/file", "x")
	m := newMachine(t, root).with(b.variables()...)
	const mount = "forebay mount s3://data mnt --background --sync 0s"
	m.ok("mkdir mnt")

	b.refuseWrites.Store(true)
	p := m.start("forebay mount s3://data mnt --write-back", "is mounted")
	m.ok("ls mnt; cat mnt/cached; echo mine > mnt/pending")
	m.crash(p)
	b.refuseWrites.Store(false)

	m.with("AWS_SECRET_ACCESS_KEY=wrong").fails(mount, "AWS_SECRET_ACCESS_KEY")
	b.down.Store(true)
	m.with("AWS_ACCESS_KEY_ID=other").fails(mount, "no connection", "other credentials")
	m.fails(mount+" -O file_mode=600", "no connection", "other options")

	m.ok(mount, "offline and read-only", "1 file(s) of an earlier run")
	m.ok("forebay status", "started offline")

	for range 2 { // The second round is served by a daemon that has resumed.
		m.ok("timeout 10 cat mnt/cached mnt/pending; timeout 10 ls mnt", "in the cache", "mine", "other")
		m.fails("timeout 10 cat mnt/other", "Input/output error")
		m.fails("timeout 10 ls mnt/dir", "Input/output error")
		m.fails("timeout 10 cat mnt/missing", "No such file")
		m.fails("touch mnt/new", "Read-only")
		m.fails("forebay admin doctor mnt", "the mount is offline")
		m.ok(fmt.Sprint("kill -9 ", m.daemon(), "; cat mnt/cached"))
	}

	b.down.Store(false)
	m.ok("until cat mnt/other 2>/dev/null; do sleep 0.2; done; ls mnt/dir", "only in the store", "file")
	m.fails("forebay admin doctor mnt", "reachable again")
	m.ok("umount mnt")
	m.awaitNothingLeft()
	b.has("pending", "mine\n")
	m.ok(mount + "; echo again > mnt/new; umount mnt")
}

// TestMountStoreWaitsBeforeOffline checks that a store which comes up late, as at boot, does not
// leave a writable mount read-only.
func TestMountStoreWaitsBeforeOffline(t *testing.T) {
	t.Parallel()
	b := newBucket(t, "file", "cached")
	m := newMachine(t, root).with(b.variables()...)
	const mount = "forebay mount s3://data mnt"
	m.ok("mkdir mnt; " + mount + " --background; cat mnt/file; forebay umount mnt")

	b.down.Store(true)
	m.ok(mount+" --background --wait 1s; cat mnt/file; forebay umount mnt", "offline", "cached")
	m.ok(mount+" --background --wait 1h --read-only; forebay umount mnt", "offline")

	m.start(mount+" --wait 1h", "still trying")
	b.down.Store(false)
	m.ok("until mountpoint -q mnt; do sleep 0.1; done; echo new > mnt/file; forebay umount mnt")
	b.has("file", "new\n")
}

// TestMountStoreOfflineWithProvider checks an offline start while the store never answers, and the
// program that provides the credentials hangs.
func TestMountStoreOfflineWithProvider(t *testing.T) {
	t.Parallel()
	server := s3fake.Start(t)
	server.Put("file", "cached")

	m := newMachine(t, root).with("AWS_ENDPOINT_URL="+server.Options()["endpoint"], "AWS_REGION=us-east-1")
	const mount = "forebay mount s3://bucket mnt --background"
	m.ok(`mkdir mnt .aws
		printf "[default]\ncredential_process = sh $PWD/login\n" > .aws/config
		echo 'cat <<END
{"Version": 1, "AccessKeyId": "K", "SecretAccessKey": "S"}
END' > login`)
	m.ok(mount+"; cat mnt/file; umount mnt", "cached")

	m.ok("echo exit 1 > login")
	m.fails(mount, "log in again")

	server.Fail(func(r *http.Request) *s3fake.Failure {
		<-r.Context().Done()
		return &s3fake.Failure{HangUp: true}
	})
	m.ok("echo sleep 100 > login; "+mount+"; timeout 10 cat mnt/file; umount mnt", "offline", "cached")
	m.awaitNothingLeft()
}

// TestMountStoreMistypedPrefix checks that only a prefix without any key is reported.
func TestMountStoreMistypedPrefix(t *testing.T) {
	t.Parallel()
	b := newBucket(t)
	m := newMachine(t, root).with(b.variables()...)
	m.ok("mkdir mnt")

	for _, prefix := range []string{"", "marked"} {
		out := m.ok("forebay mount s3://data/" + prefix + " mnt --background --read-only; umount mnt")
		if strings.Contains(out, "nothing below") {
			t.Errorf("the prefix %q is reported:\n%s", prefix, out)
		}
		b.put("marked/", "")
	}

	const mount = "forebay mount s3://data/mark mnt --background"
	m.fails(mount+" --profile lab", "-O profile=lab")
	m.fails(mount+" --read-only", "nothing below this prefix")
	m.ok(mount+"; echo x > mnt/file; umount mnt", "nothing below s3://data/mark")
	m.ok(mount+" --read-only; cat mnt/file; umount mnt", "x")
}

// TestRootStoreEndpoint checks that a master's root store is at the endpoint of its environment,
// and starts private.
func TestRootStoreEndpoint(t *testing.T) {
	t.Parallel()
	b := newBucket(t, "file", "from the bucket")
	port, err := hosttest.FreePorts(64)
	must(t, err)

	m := newMachine(t, root).with(b.variables()...).with(fmt.Sprint("FOREBAY_MASTERS=127.0.0.1:", port))
	m.start(fmt.Sprintf("forebay master --set master.root.uri=s3://data --set security.mounts=/none "+
		"--set master.address=127.0.0.1:%d --set master.journal.address=127.0.0.1:%d --set master.http.address= "+
		"--set master.journal.dir=$PWD/journal --set master.metadata.dir=$PWD/metadata", port, port+1), "")
	m.ok("until forebay fs ls /file; do sleep 0.2; done; forebay fs mounts --json", b.endpoint)
	m.fails("forebay --user nobody fs ls /", "private until it is given modes")
	m.ok("forebay fs chmod 755 /; forebay --user nobody fs ls /file")
}

// TestUnmountReportsOtherCache checks that pending files in a second cache of the store are not
// overlooked.
func TestUnmountReportsOtherCache(t *testing.T) {
	t.Parallel()
	b := newBucket(t)
	m := newMachine(t, root).with(b.variables()...)
	b.refuseWrites.Store(true)
	m.ok(`mkdir first second
		for point in first second; do forebay mount s3://data $point --background --write-back; done
		echo other > first/other; echo mine > second/pending`)

	m.fails("forebay umount first", "mount the store again")
	m.fails("forebay umount second", "mount the store again")
	b.refuseWrites.Store(false)
	m.ok("forebay status", "unfinished")

	m.fails("forebay mount s3://data first --background; forebay umount first", "mount the store once more")
	m.ok("forebay mount s3://data first --background; forebay umount first; forebay status", "no FUSE mounts")
	b.has("pending", "mine\n")
}
