//go:build e2e && linux

package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/host/hosttest"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs/ufstest/s3fake"
	"github.com/forebay/forebay/system/ufs/ufstest/s3server"
)

// Users that Debian and Ubuntu have.
const (
	root         = 0
	ordinaryUser = 65534
	otherUser    = 1
)

// shortestPause is the shortest idle time that can end bulk work.
const shortestPause = 20 * time.Millisecond

// bucket is the bucket "data" of a real S3 server, behind a proxy.
type bucket struct {
	t        *testing.T
	client   *minio.Client // bypasses the proxy
	endpoint string

	requests     atomic.Int64 // all that reach the proxy
	gets         atomic.Int64 // requests for the contents of objects
	pauses       atomic.Int64 // requests that arrive more than shortestPause after the previous one
	refuseWrites atomic.Bool
	down         atomic.Bool
}

// newBucket returns a bucket that has the given objects, as pairs of key and content.
func newBucket(t *testing.T, objects ...string) *bucket {
	t.Helper()
	server := s3server.Start(t)
	client, err := minio.New(server.Address, &minio.Options{
		Creds: credentials.NewStaticV4(s3server.AccessKey, s3server.SecretKey, ""), Region: "us-east-1",
	})
	must(t, err)
	must(t, client.MakeBucket(t.Context(), "data", minio.MakeBucketOptions{}))

	b := &bucket{t: t, client: client}
	forward := &httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			r.Out.URL.Scheme = "http"
			r.Out.URL.Host = server.Address
			r.Out.Close = true
		},
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) },
	}

	var previous atomic.Int64
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		b.requests.Add(1)
		if now := time.Now().UnixNano(); now-previous.Swap(now) > int64(shortestPause) {
			b.pauses.Add(1)
		}

		switch {
		case b.down.Load():
			panic(http.ErrAbortHandler)
		case b.refuseWrites.Load() && r.Method != http.MethodGet && r.Method != http.MethodHead:
			w.WriteHeader(http.StatusForbidden)
			return
		case r.Method == http.MethodGet && strings.Trim(r.URL.Path, "/") != "data":
			b.gets.Add(1)
		}
		forward.ServeHTTP(w, r)
	}))
	t.Cleanup(proxy.Close)
	b.endpoint = proxy.URL

	for i := 0; i < len(objects); i += 2 {
		b.put(objects[i], objects[i+1])
	}
	return b
}

func (b *bucket) put(key, content string) {
	b.t.Helper()
	_, err := b.client.PutObject(b.t.Context(), "data", key, strings.NewReader(content), int64(len(content)),
		minio.PutObjectOptions{DisableContentSha256: true})
	must(b.t, err)
}

// has checks the content of an object.
func (b *bucket) has(key, want string) {
	b.t.Helper()
	object, err := b.client.GetObject(b.t.Context(), "data", key, minio.GetObjectOptions{})
	must(b.t, err)
	defer object.Close()

	if got, err := io.ReadAll(object); err != nil || string(got) != want {
		b.t.Fatalf("the object %s is %q, want %q: %v", key, got, want, err)
	}
}

// makePublic lets everyone list and read the bucket.
func (b *bucket) makePublic() {
	b.t.Helper()
	must(b.t, b.client.SetBucketPolicy(b.t.Context(), "data", `{"Statement": [{"Effect": "Allow", "Principal": "*",
		"Action": ["s3:GetObject", "s3:ListBucket"], "Resource": ["arn:aws:s3:::data", "arn:aws:s3:::data/*"]}]}`))
}

// variables returns the AWS variables for the bucket.
func (b *bucket) variables() []string {
	return []string{
		"AWS_ENDPOINT_URL=" + b.endpoint, "AWS_ACCESS_KEY_ID=" + s3server.AccessKey,
		"AWS_SECRET_ACCESS_KEY=" + s3server.SecretKey, "AWS_EC2_METADATA_DISABLED=true",
	}
}

// TestMountStore mounts a bucket several times as an ordinary user, with only AWS variables. Each
// way to unmount must leave nothing behind, and no later run may fetch an unchanged file again.
func TestMountStore(t *testing.T) {
	t.Parallel()
	b := newBucket(t, "big", strings.Repeat("0123456789", 1<<20))
	for i := range 40 {
		b.put(fmt.Sprintf("tree/%d/%d", i%4, i), fmt.Sprint("file ", i))
	}

	m := newMachine(t, ordinaryUser).with(b.variables()...)
	const readAll = "find mnt -type f | sort | xargs cat | sha256sum"
	m.ok("mkdir mnt")

	p := m.start("forebay mount s3://data mnt", "s3://data is mounted at mnt")
	m.ok("echo written > mnt/new")
	b.has("new", "written\n")
	m.fails("ln mnt/new mnt/link", "not permitted")
	sum := m.ok(readAll)
	m.signal(syscall.SIGINT, p.Process.Pid)
	if code := p.wait(); code != 0 || !strings.HasPrefix(p.output(), "Cache: ") || b.gets.Load() == 0 {
		t.Fatalf("exit code %d after %d GETs:\n%s", code, b.gets.Load(), p.output())
	}
	m.awaitNothingLeft()

	// With --sync 0s, everything is due for revalidation, as it is after a long pause.
	b.gets.Store(0)
	p = m.start("forebay mount s3://data/ mnt --sync 0s", "is mounted")
	m.ok(readAll, sum)
	m.signal(syscall.SIGTERM, p.Process.Pid)
	if code := p.wait(); code != 0 {
		t.Fatalf("exit code %d:\n%s", code, p.output())
	}
	m.awaitNothingLeft()

	// The second mount starts while the first one's servers are still stopping.
	const background = "forebay mount s3://data mnt --background"
	m.ok(background+" --read-only", "Cache: 10", m.dir+"/.cache/forebay/s3-data-", "is mounted")
	m.fails("touch mnt/other", "Read-only")
	m.ok("fusermount3 -u mnt; "+background+"; "+readAll, sum)
	m.fails(background, "already mounted")
	m.ok("echo again > mnt/other; fusermount3 -u mnt")
	m.awaitNothingLeft()
	b.has("other", "again\n")
	if n := b.gets.Load(); n != 0 {
		t.Errorf("the later runs sent %d GETs", n)
	}

	b.put("tree/0/0", "file X")
	m.ok(background+"; cat mnt/tree/0/0; fusermount3 -u mnt", "file X")
}

// TestMountStoreIsPrivate checks that another user gets nothing from the servers, the cache or the
// mount, and that no secret is written to disk.
func TestMountStoreIsPrivate(t *testing.T) {
	t.Parallel()
	b := newBucket(t, "file", "confidential")
	m := newMachine(t, ordinaryUser)
	m.ok(fmt.Sprintf("echo secret_key=%s >keys; umask 0; mkdir -m 755 mnt; "+
		"forebay mount s3://data mnt --background -O endpoint=%s -O access_key=%s -O @keys; cat mnt/file",
		s3server.SecretKey, b.endpoint, s3server.AccessKey))
	m.fails("grep -r " + s3server.SecretKey + " .cache")

	var record struct{ Master string }
	must(t, json.Unmarshal([]byte(m.ok("cat .cache/forebay/*/mount.json")), &record))
	list := "forebay --timeout 1s -m " + record.Master + " fs ls /"
	m.ok(strings.Replace(list, "1s", "30s", 1), "/file")

	other := m.as(otherUser)
	other.fails(list)
	other.fails("cat mnt/file", "Permission denied")
	other.fails("ls .cache/forebay", "Permission denied")

	// A gRPC server that accepts a connection sends its settings at once.
	testenv.NeedPrograms(t, "ss")
	ports := strings.Fields(m.as(root).ok(fmt.Sprintf("ss -Hltnp | grep pid=%d, | awk '{print $4}'", m.daemon())))
	if len(ports) != 3 {
		t.Fatalf("want the ports of the master, its journal and the worker: %v", ports)
	}

	for _, address := range ports {
		out, _ := other.run("exec 3<>/dev/tcp/" + strings.Replace(address, ":", "/", 1) + "; head -c 1 <&3 | wc -c")
		if !strings.HasSuffix(out, "0\n") {
			t.Errorf("%s answers another user: %s", address, out)
		}
	}
}

// TestMountStoreForOtherUsers checks the modes with which other users see a store.
func TestMountStoreForOtherUsers(t *testing.T) {
	t.Parallel()
	b := newBucket(t, "file", "shared")
	m := newMachine(t, root).with(b.variables()...)
	const mount = "forebay mount s3://data mnt --background"
	m.ok("chmod 755 .; mkdir mnt; " + mount + "; echo x > mnt/mine; chmod 600 mnt/mine; umount mnt")

	// A second cache would not know the mode.
	m.ok("mkdir second; forebay mount s3://data second --background")
	m.fails(mount+" --allow-other", "private files")
	m.ok(mount + "; forebay umount mnt; forebay umount second")

	m.ok(mount+" --allow-other; stat -c %A mnt/file", "-rw-r--r--")
	m.as(otherUser).fails("cat mnt/mine", "Permission denied")
	m.as(otherUser).ok("cat mnt/file", "shared")
	m.as(otherUser).fails("touch mnt/new", "Permission denied")

	m.ok("chmod 600 mnt/file")
	m.as(otherUser).fails("cat mnt/file", "Permission denied")
	m.ok(fmt.Sprint("chown ", otherUser, " mnt/file"))
	m.as(otherUser).ok("cat mnt/file", "shared")

	err := unix.Setxattr(m.outside("mnt/file"), "user.note", []byte("x"), 0)
	if !errors.Is(err, unix.ENOTSUP) {
		t.Errorf("setting an extended attribute: %v", err)
	}

	const closed = mount + " --allow-other -O file_mode=600 -O dir_mode=700"
	m.fails("umount mnt; "+closed+fmt.Sprint(" -O owner=", otherUser), "private files")
	m.ok(closed)
	m.ok("umask 077; echo secret > mnt/private; chmod 400 mnt/private")
	m.as(otherUser).fails("cat mnt/private", "Permission denied")

	// Now only the options keep the files private.
	m.fails("rm -f mnt/private; umount mnt; "+mount+" --allow-other", "private files")

	// A directory keeps modes itself.
	m.ok("mkdir dir; touch dir/f; forebay mount dir mnt --background --allow-other")
	m.ok("chmod 600 mnt/f; stat -c %A dir/f; umount mnt", "-rw-------")
}

// TestMountStoreKeepsPrivateModes checks that nothing but the user empties a cache that alone knows
// that a file is private.
func TestMountStoreKeepsPrivateModes(t *testing.T) {
	t.Parallel()
	b := newBucket(t, "file", "secret")
	m := newMachine(t, ordinaryUser).with(b.variables()...)
	const mount = "forebay mount s3://data mnt --background --cache-dir cache"
	m.ok("mkdir mnt dir; " + mount + "; cat mnt/file; chmod 600 mnt/file; forebay umount mnt")

	m.fails(mount+" -O dir_mode=777", "private files")

	m.ok("touch -d '40 days ago' cache/s3-*/mount.json")
	m.ok("forebay mount dir mnt --background --cache-dir cache; forebay umount mnt; test ! -e cache/s3-*/state/worker")
	m.ok(mount+"; stat -c %A mnt/file", "-rw-------")
	m.ok("cat mnt/file", "secret")
	m.ok("forebay admin doctor mnt", "no problems")

	m.ok("forebay umount mnt; rm -r cache/s3-*/state/journal")
	m.fails(mount, "private files")
	m.ok("rm -r cache/s3-*/state; "+mount+"; stat -c %A mnt/file; forebay umount mnt", "-rw-r--r--")
}

// TestMountStoreSearchesForPrivateModes checks that other options empty a cache without private
// files, even if its last unmount has not recorded that it has none.
func TestMountStoreSearchesForPrivateModes(t *testing.T) {
	t.Parallel()
	b := newBucket(t, "file", "public")
	m := newMachine(t, root).with(b.variables()...)
	const mount = "forebay mount s3://data mnt --background --cache-dir cache --allow-other"
	m.ok("mkdir mnt; " + mount + "; cat mnt/file; forebay umount mnt")

	m.ok(`sed -i -E 's/("unrestricted": ?)true/\1false/' cache/s3-*/mount.json`)
	m.ok(`grep -E '"unrestricted": ?false' cache/s3-*/mount.json`)
	m.ok(mount+" -O file_mode=664; stat -c %A mnt/file; forebay umount mnt", "cache was emptied", "-rw-rw-r--")
}

// TestMountStoreUploadsCacheOnlyFiles checks that an unmount uploads files that another client has
// written only to the cache.
func TestMountStoreUploadsCacheOnlyFiles(t *testing.T) {
	t.Parallel()
	b := newBucket(t)
	m := newMachine(t, root).with(b.variables()...)
	m.ok("mkdir mnt")
	p := m.start("forebay mount s3://data mnt", "is mounted")

	m.ok("echo precious | forebay fs put -w MUST_CACHE - mnt/new; umount mnt")
	if code := p.wait(); code != 0 {
		t.Fatalf("exit code %d:\n%s", code, p.output())
	}
	b.has("new", "precious\n")
}

// outside returns the path by which this process reaches a file in the machine's FUSE mount.
func (m *machine) outside(name string) string {
	return fmt.Sprintf("/proc/%d/root%s/%s", m.daemon(), m.dir, name)
}

// daemon returns the ID of the machine's only FUSE daemon.
func (m *machine) daemon() int {
	m.t.Helper()
	for _, pid := range m.processes() {
		line, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
		if strings.Contains(string(line), "--restart=false") {
			return pid
		}
	}
	m.t.Fatal("no FUSE daemon is running")
	return 0
}

// crash kills a supervisor and its daemon. It stops the supervisor first, which would otherwise start
// another daemon.
func (m *machine) crash(supervisor *process) {
	m.t.Helper()
	pid := supervisor.Process.Pid
	m.signal(syscall.SIGSTOP, pid)
	must(m.t, unix.Waitid(unix.P_PID, pid, nil, unix.WSTOPPED, nil))

	m.signal(syscall.SIGKILL, m.daemon(), pid)
	supervisor.wait()
	m.awaitNoProcess()
}

// TestMountStoresSideBySide checks that FUSE mounts of one store, of its namesake at another
// endpoint, and of a directory each serve their own files, at the same time and in turn.
func TestMountStoresSideBySide(t *testing.T) {
	t.Parallel()
	first, second := newBucket(t, "file", "first"), newBucket(t, "file", "other")
	m := newMachine(t, root).with(first.variables()...)
	const mount = "forebay mount --background --sync never "
	m.ok("mkdir a b c d dir; echo local > dir/file")
	m.ok(mount + "s3://data a & " + mount + "s3://data b; wait $!")
	m.with("AWS_ENDPOINT_URL_S3=" + second.endpoint).ok(mount + "s3://data c")
	m.ok(mount + "dir d")
	m.ok("cat a/file b/file c/file d/file; umount a b c d", "firstfirstotherlocal")
	m.awaitNothingLeft()

	m.with(second.variables()...).ok(mount+"s3://data a; cat a/file; umount a", "other")
	m.ok("rm -r dir; mkdir dir; echo newer > dir/file; "+mount+"dir d; cat d/file; umount d", "newer")
	m.ok("ls -d .cache/forebay/*/ | wc -l", "4")
}

// TestMountStoreCredentials checks profiles, public buckets, and that only other credentials make a
// mount that never syncs compare its files with the store.
func TestMountStoreCredentials(t *testing.T) {
	t.Parallel()
	b := newBucket(t, "prefix/file", "first")
	m := newMachine(t, root)
	m.ok(fmt.Sprintf(`mkdir mnt .aws
		printf '[profile lab]\nregion = us-east-1\nendpoint_url = %s\n' > .aws/config
		printf '[lab]\naws_access_key_id = %s\naws_secret_access_key = %s\n' > .aws/credentials`,
		b.endpoint, s3server.AccessKey, s3server.SecretKey))

	const mount = "forebay mount s3://data/prefix mnt --background --sync never"
	m.with("AWS_PROFILE=lab").ok(mount+"; cat mnt/file; umount mnt", "first")
	b.put("prefix/file", "later")
	m.ok(mount+" -O profile=lab; cat mnt/file; umount mnt", "first")

	b.makePublic()
	m.with("AWS_ENDPOINT_URL="+b.endpoint).ok(mount+"; cat mnt/file", "read-only", "later")
	m.fails("touch mnt/new", "Read-only")
	m.with(b.variables()...).ok("umount mnt; " + mount + "; echo signed > mnt/new; umount mnt")
	b.has("prefix/new", "signed\n")
}

// TestMountStoreKeyChanges checks that what was read after a change of the key is revalidated for
// the first key.
func TestMountStoreKeyChanges(t *testing.T) {
	t.Parallel()
	server := s3fake.Start(t)
	server.Put("file", "first")
	m := newMachine(t, root).with("AWS_ENDPOINT_URL="+server.Options()["endpoint"], "AWS_REGION=us-east-1")
	use := func(key string) string {
		return `printf '[default]\naws_access_key_id = ` + key + `\naws_secret_access_key = x\n' > .aws/credentials; `
	}

	// The worker opens the store at its first read.
	const mount = "forebay mount s3://bucket mnt --background --sync never; "
	m.ok("mkdir mnt .aws; "+use("one")+mount+use("two")+"cat mnt/file; umount mnt", "first")
	server.Put("file", "later")
	m.ok(use("one")+mount+"cat mnt/file; umount mnt", "later")
}

// TestMountStoreRefuses checks that a mistake gives one line, and leaves no mount and no cache.
func TestMountStoreRefuses(t *testing.T) {
	t.Parallel()
	b := newBucket(t)
	m := newMachine(t, root).with(b.variables()...)
	m.ok("mkdir mnt")

	for line, want := range map[string]string{
		"forebay mount s3://none mnt":                                     "bucket does not exist",
		"forebay mount s3://none mnt --background":                        b.endpoint,
		"AWS_ACCESS_KEY_ID=wrong forebay mount s3://data mnt":             "access key wrong",
		"AWS_SECRET_ACCESS_KEY=wrong forebay mount s3://data mnt":         "AWS_SECRET_ACCESS_KEY",
		"AWS_ACCESS_KEY_ID= forebay mount s3://data mnt":                  "no credentials were found",
		"AWS_ENDPOINT_URL=http://127.0.0.1:1 forebay mount s3://data mnt": "127.0.0.1:1",
		"AWS_PROFILE=none forebay mount s3://data mnt":                    "profile",
		"FOREBAY_CLIENT_WRITETYPE=MUST_CACHE forebay mount s3://data mnt": "never reach",
		"forebay mount s3://data mnt -O colour=red":                       "no such option",
		"forebay mount s3://data none":                                    "must be a directory",
		"forebay mount s3://data .":                                       "would hide the cache",
		"forebay mount ftp://data mnt":                                    "no driver",
		"forebay mount . mnt":                                             "overlaps",
	} {
		if out := m.fails(line, want); strings.Count(out, "\n") != 1 {
			t.Errorf("%s prints more than one line:\n%s", line, out)
		}
	}

	m.awaitNothingLeft()
	if left, _ := filepath.Glob(m.dir + "/.cache/forebay/*/*"); len(left) > 0 {
		t.Errorf("a cache was created: %v", left)
	}
}

// TestMountStoreRefusedOptions checks that options which cannot be used leave the cache as it is.
func TestMountStoreRefusedOptions(t *testing.T) {
	t.Parallel()
	m := newMachine(t, root)
	const mount = "forebay mount $PWD/store mnt --background"
	m.ok("mkdir mnt store; echo one > store/one; "+mount+"; cat mnt/one; umount mnt", "one")
	m.awaitNothingLeft()

	m.fails(mount+" -O file_mode=600", "remove the option file_mode")
	m.fails(mount+" -O follow_symlinks=true", "needs a read-only mount")

	if out := m.ok(mount+"; umount mnt", "Cache: "); strings.Contains(out, "emptied") ||
		strings.Contains(out, "Cache: 0B") {
		t.Errorf("the cache was emptied:\n%s", out)
	}
	m.awaitNothingLeft()
}

// TestMountStorePendingWrites checks that files which are not in the store yet survive the death of
// all processes and an unmount during an outage, and that the next unmount uploads them.
func TestMountStorePendingWrites(t *testing.T) {
	t.Parallel()
	b := newBucket(t)
	m := newMachine(t, root).with(b.variables()...).with("FOREBAY_CLIENT_WRITETYPE=ASYNC_THROUGH")
	const mount = "forebay mount s3://data mnt"
	m.ok("mkdir mnt")

	b.refuseWrites.Store(true)
	p := m.start(mount, "is mounted")
	m.ok("echo one > mnt/one")
	m.crash(p)

	p = m.start(mount, "is mounted")
	m.ok("echo two > mnt/two; cat mnt/one", "one")
	b.down.Store(true)
	m.ok("umount mnt")
	if code := p.wait(); code == 0 || !strings.Contains(p.output(), "2 file(s) are only in") {
		t.Fatalf("exit code %d:\n%s", code, p.output())
	}
	m.awaitNothingLeft()

	b.down.Store(false)
	b.refuseWrites.Store(false)
	m.ok("mkdir new; forebay mount s3://data new --background; echo three > new/three; umount new")
	m.awaitNothingLeft()
	b.has("three", "three\n")

	// Other options empty the cache, but only after the uploads.
	b.refuseWrites.Store(true)
	p = m.start(mount, "is mounted")
	m.ok("echo four > mnt/four")
	m.crash(p)

	b.refuseWrites.Store(false)
	m.ok(mount+" --background --read-only -O file_mode=600; umount mnt", "Cache: 0B", "cache was emptied")
	m.awaitNothingLeft()
	for _, name := range []string{"one", "two", "four"} {
		b.has(name, name+"\n")
	}
}

// TestMountStoreRefusedWrite checks that a write which the store refuses fails, and that its data
// is kept and reported.
func TestMountStoreRefusedWrite(t *testing.T) {
	t.Parallel()
	b := newBucket(t, "old", "readable")
	b.refuseWrites.Store(true)
	m := newMachine(t, root).with(b.variables()...)
	m.ok("mkdir mnt")

	p := m.start("forebay mount s3://data mnt", "is mounted")
	m.fails("echo precious | dd of=mnt/new", "Permission denied")
	m.ok("cat mnt/old; umount mnt", "readable")
	if p.wait() == 0 || !strings.Contains(p.output(), "1 file(s) with writes that did not reach the store") {
		t.Errorf("the unsent file is not reported as an error:\n%s", p.output())
	}
	m.ok("cat .cache/forebay/*/staging/unsent-*", "precious")

	// The failed write leaves no empty file to be uploaded later.
	b.refuseWrites.Store(false)
	m.ok("rm .cache/forebay/*/staging/destination-*")
	m.ok("forebay mount s3://data mnt --background", "1 file(s) with writes")
	m.fails("ls mnt/new", "No such file")

	m.fails("forebay admin doctor mnt", "1 file(s) with writes")
	m.ok("forebay status mnt --json", `"unsentFiles": 1`)
	m.fails("forebay umount mnt", "1 file(s) with writes")

	b.refuseWrites.Store(true)
	p = m.start("forebay mount s3://data mnt --staging-dir elsewhere", "is mounted")
	m.fails("echo precious | dd of=mnt/new", "Permission denied")
	m.ok("umount mnt")
	if p.wait() == 0 || !strings.Contains(p.output(), "elsewhere has 1 file(s)") {
		t.Errorf("the unsent file in another directory is not reported as an error:\n%s", p.output())
	}
}

// TestMountStoreEmptyFiles checks that an empty file is in the store after fsync, or else once the
// command has exited.
func TestMountStoreEmptyFiles(t *testing.T) {
	t.Parallel()
	b := newBucket(t)
	m := newMachine(t, root).with(b.variables()...)
	m.ok("mkdir mnt")
	p := m.start("forebay mount s3://data mnt", "is mounted")

	m.ok("dd if=/dev/null of=mnt/written conv=fsync")
	b.has("written", "")
	m.ok("touch -d 2020-02-02 mnt/touched; sync mnt/touched; date -I -r mnt/touched", "2020-02-02")
	b.has("touched", "")

	renamed, err := os.Create(m.outside("mnt/temporary"))
	must(t, err)
	must(t, errors.Join(os.Rename(renamed.Name(), m.outside("mnt/renamed")), renamed.Sync(), renamed.Close()))
	b.has("renamed", "")

	b.refuseWrites.Store(true)
	m.fails("dd if=/dev/null of=mnt/refused conv=fsync", "Permission denied")
	b.refuseWrites.Store(false)

	m.ok("touch mnt/last; umount mnt")
	if code := p.wait(); code != 0 {
		t.Fatalf("exit code %d:\n%s", code, p.output())
	}
	b.has("last", "")
}

// TestMountStoreReadOnlyWithConflict checks that a pending file which cannot be uploaded does not
// prevent a read-only mount, and that the mount's advice works.
func TestMountStoreReadOnlyWithConflict(t *testing.T) {
	t.Parallel()
	b := newBucket(t)
	m := newMachine(t, root).with(b.variables()...).with("FOREBAY_CLIENT_WRITETYPE=ASYNC_THROUGH")
	m.ok("mkdir mnt")

	b.refuseWrites.Store(true)
	p := m.start("forebay mount s3://data mnt", "is mounted")
	m.ok("echo mine > mnt/file")
	m.crash(p)
	b.put("file", "theirs")
	b.refuseWrites.Store(false)

	out := m.ok("forebay mount s3://data mnt --background --read-only",
		"/file failed with", "forebay fs mv", "is mounted")
	m.fails("touch mnt/other", "Read-only")
	_, advice, _ := strings.Cut(out, "add -m ")
	m.ok("forebay fs mv /file /kept -m " + strings.Fields(advice)[0] + "; umount mnt")
	m.awaitNothingLeft()
	b.has("file", "theirs")
	b.has("kept", "mine\n")
}

// TestMountStoreDaemonDies checks that an open file keeps its unflushed writes when either of the
// two processes is killed.
func TestMountStoreDaemonDies(t *testing.T) {
	t.Parallel()
	b := newBucket(t, "old", "cached")
	m := newMachine(t, root).with(b.variables()...)
	m.ok("mkdir mnt; forebay mount s3://data mnt --background; cat mnt/old")

	m.ok(fmt.Sprintf("exec 3> mnt/new; printf before >&3; kill -9 %d; printf after >&3; exec 3>&-; cat mnt/old",
		m.daemon()), "cached")
	b.has("new", "beforeafter")
	m.ok("umount mnt")
	m.awaitNothingLeft()

	// Without its supervisor, the daemon serves on.
	p := m.start("forebay mount s3://data mnt", "is mounted")
	m.ok(fmt.Sprintf("exec 3> mnt/new; printf one >&3; kill -9 %d; printf two >&3", p.Process.Pid))
	m.ok("forebay umount mnt")
	p.wait()
	m.awaitNothingLeft()
	b.has("new", "onetwo")
}

// TestMountStoreCacheDeletedInUse checks that the mount ends with a clear error, keeps covering its
// directory, and can be mounted again.
func TestMountStoreCacheDeletedInUse(t *testing.T) {
	t.Parallel()
	const mount = `forebay mount "$PWD/store" mnt`
	m := newMachine(t, ordinaryUser)
	m.ok("mkdir mnt store; echo old > store/f")

	p := m.start(mount, "is mounted")
	m.ok("rm -r .cache/forebay/*/staging; echo new > mnt/f; cat store/f", "new")
	m.ok("mv .cache trash")
	if p.wait() == 0 || !strings.Contains(p.output(), "was deleted or damaged while in use") {
		t.Errorf("the mount does not report its deleted cache:\n%s", p.output())
	}

	m.fails("touch mnt/g", "not connected")
	m.fails("ls .cache")

	// A daemon that dies before it has noticed must not be resumed with an empty namespace.
	p = m.start(mount, "is mounted")
	m.ok(fmt.Sprintf("kill -STOP %d; mv .cache/forebay/*/state/* trash; kill -KILL %[1]d", m.daemon()))
	if p.wait() == 0 || !strings.Contains(p.output(), "its cache is gone") {
		t.Errorf("the mount does not report its emptied cache:\n%s", p.output())
	}

	m.ok(mount+" --background; cat mnt/f; fusermount3 -u mnt", "new")
}

// TestMountStorePartlyDeletedCache checks that such a cache is used or emptied, unless it may have
// the only copy of a file.
func TestMountStorePartlyDeletedCache(t *testing.T) {
	t.Parallel()
	const mount = `forebay mount "$PWD/store" mnt`
	m := newMachine(t, root)
	m.ok("mkdir mnt store; seq 500000 > store/large; echo small > store/small")

	use := func() {
		t.Helper()
		m.ok(mount + " --background; echo more >> mnt/log; diff -r mnt store; umount mnt")
		m.awaitNothingLeft()
	}

	use()
	for _, part := range []string{
		"journal", "journal/log/*.wal", "metadata", "metadata/*/*.sst", "journal metadata",
		"worker", "worker/worker.id", "worker/ssd/tier.id", "../lock ../mount.json",
	} {
		t.Log("without", part)
		m.ok("cd .cache/forebay/*/state; rm -r " + part)
		use()
	}

	p := m.start(mount, "is mounted")
	m.crash(p)

	m.ok("rm .cache/forebay/*/state/worker/worker.id")
	m.fails(mount, "partly deleted", "move that directory away")
	m.ok("mv .cache/forebay/*/state saved; ls saved/worker/ssd/*/*.data")
	use()
}

// TestMountWithoutRootIsNotRecreated checks that a user's mount that cannot be resumed keeps
// covering its directory.
func TestMountWithoutRootIsNotRecreated(t *testing.T) {
	t.Parallel()
	m := newMachine(t, ordinaryUser)
	m.ok("mkdir mnt store")
	p := m.start(`forebay mount "$PWD/store" mnt`, "is mounted")

	m.ok(fmt.Sprintf("while stat -f mnt; do kill -9 $(cat /proc/%d/task/*/children); done", p.Process.Pid))
	if p.wait() == 0 || !strings.Contains(p.output(), "mount it again") {
		t.Errorf("the supervisor does not report the dead mount:\n%s", p.output())
	}
	m.fails("touch mnt/f", "not connected")
	m.ok(`forebay mount "$PWD/store" mnt --background; echo new > mnt/f; fusermount3 -u mnt; cat store/f`, "new")
}

// TestMountStoreOnSmallDisk checks that the cache fits its disk, that reads succeed when another
// program fills that disk, and that a disk without room is refused.
func TestMountStoreOnSmallDisk(t *testing.T) {
	t.Parallel()
	content := strings.Repeat("x", 3<<20)
	b := newBucket(t, "file", content)
	m := newMachine(t, root).with(b.variables()...)
	const mount = "forebay mount s3://data mnt --background --cache-dir disk/cache"
	m.ok("mkdir mnt disk; mount -t tmpfs -o size=100m,mode=755 tmpfs disk")
	m.fails(mount, "MiB free", "--cache-dir")

	m.ok("mount -o remount,size=456m disk")
	m.fails(mount+" --cache-size 1GiB", "MiB free")
	m.ok(mount, " of 99")

	m.ok("mount -o remount,size=$(df --output=used disk | tail -1 | tr -d ' ')k disk")
	m.ok("wc -c < <(cat mnt/file); umount mnt", fmt.Sprint(len(content)))
	m.awaitNothingLeft()
}

// TestMountStoreWhileDiskIsFilled checks that files are written, also after a crash of the daemon,
// while another program takes every byte that the cache's disk has free.
func TestMountStoreWhileDiskIsFilled(t *testing.T) {
	t.Parallel()
	b := newBucket(t, "file", strings.Repeat("x", 20<<20))
	m := newMachine(t, root).with(b.variables()...)
	m.ok("mkdir mnt disk; mount -t tmpfs -o size=400m,mode=755 tmpfs disk; head -c 40M /dev/urandom >checkpoint")
	mount := m.start("forebay mount s3://data mnt --cache-dir disk/cache", "Cache:")
	m.ok("until mountpoint -q mnt; do sleep 0.1; done; cat mnt/file >/dev/null")

	filler := m.start(`bash -c 'while :; do cat /dev/zero >>disk/other; echo full; sleep 0.05; done'`, "full")
	m.ok(`for n in 1 2 3; do
		mkdir mnt/$n; cp checkpoint mnt/$n/new; mv mnt/$n/new mnt/$n/done; echo $n >>mnt/log; sleep 0.5
	done`)
	m.ok("wc -c < <(cat mnt/file)", fmt.Sprint(20<<20))

	m.ok(fmt.Sprintf("kill -KILL $(cat /proc/%d/task/*/children); echo 4 >>mnt/log; umount mnt", mount.Process.Pid))
	if code := mount.wait(); code != 0 {
		t.Errorf("exit code %d:\n%s", code, mount.output())
	}
	must(t, filler.Process.Kill())
	filler.wait()

	m.ok("forebay mount s3://data mnt --background --cache-dir other")
	m.ok("for n in 1 2 3; do cmp checkpoint mnt/$n/done; done; cat mnt/log; umount mnt", "1\n2\n3\n4\n")
}

// TestWriteBackBeyondCache checks that a file that cannot fit into the cache fails with ENOSPC,
// whether or not it fits into the staging space.
func TestWriteBackBeyondCache(t *testing.T) {
	t.Parallel()
	m := newMachine(t, root).with(newBucket(t, "file", "x").variables()...)
	for _, staging := range []string{"1GiB", "32MiB"} {
		m.ok("mkdir -p mnt; forebay mount s3://data mnt --background --write-back --cache-size 64MiB " +
			"--cache-dir cache" + staging + " --staging-size " + staging)
		m.fails("dd if=/dev/zero of=mnt/large bs=1M count=100", "No space left")
		m.ok("echo small >mnt/small" + staging + "; umount mnt")
	}
}

// TestUpNeedsNoDir checks where `forebay up` keeps its state by default.
func TestUpNeedsNoDir(t *testing.T) {
	t.Parallel()
	port, err := hosttest.FreePorts(64)
	must(t, err)

	m := newMachine(t, ordinaryUser)
	m.start(fmt.Sprint("forebay up --port ", port), m.dir+"/.local/share/forebay/cluster")
}
