//go:build integration

package drivers_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/hosttest"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/ufstest"
	"github.com/forebay/forebay/system/ufs/ufstest/storeserver"
)

func testHDFS(t *testing.T, b *table, s *server) {
	b.run(t, "Owners", s, "", func(t *testing.T) {
		uri := s.Root + "/owners"
		must(t,
			s.open(t, s.Root, nil).Mkdir(t.Context(), "owners",
				ufs.Attributes{Mode: 0o750, Owner: "ann", Group: "lab"}))
		store := s.open(t, uri, nil)
		w, err := store.Create(t.Context(), "f", ufs.CreateOptions{})
		must(t, err)
		_, err = w.Commit(t.Context(), ufs.CommitOptions{Mode: 0o640, Owner: "ann", Group: "lab"})
		must(t, err)
		s.hadoop(t, "-setfacl", "-m", "user:bob:rw-", "/owners/f")
		ufstest.Put(t.Context(), t, store, "f", []byte("overwritten"))
		want := "# file: /owners/f # owner: ann # group: lab user::rw- user:bob:rw- group::r-- mask::rw- other::---"
		if got := strings.Join(strings.Fields(s.hadoop(t, "-getfacl", "/owners/f")), " "); got != want {
			t.Errorf("after an overwrite: %s", got)
		}

		roundTrip(t, s.open(t, s.newURI(t), map[string]string{"user": "ann"}))
		if _, err := s.open(t, uri, map[string]string{"user": "eve"}).Open(t.Context(), "f", 0, 1); !dfs.IsKind(err,
			dfs.PermissionDenied) {
			t.Errorf("a stranger reads: %v", err)
		}
	})

	b.run(t, "Standby", s, "", func(t *testing.T) {
		s.refuses(t, "hdfs://"+s.NameNodes()[0], nil, dfs.Unavailable, "no NameNode is active")
	})
	t.Run("Failures", func(t *testing.T) { testHDFSFailures(t, b) })
	b.run(t, "EncryptionZone", s, "HDFS: with a KMS of the test", testEncryptionZone)

	testenv.NeedPrograms(t, "krb5kdc")
	b.run(t, "Credentials", s, "HDFS: Kerberos with a keytab, encrypted RPC and data transfer, and HTTPS", testKerberos)
}

// testKerberos runs a KDC and a secure HDFS.
func testKerberos(t *testing.T) {
	port, err := hosttest.FreePorts(1)
	must(t, err)

	dir := t.TempDir()
	address := fmt.Sprint("127.0.0.1:", port)
	conf := writeFile(t, fmt.Sprintf(`[libdefaults]
default_realm = TEST
udp_preference_limit = 1
[kdcdefaults]
kdc_listen = %[1]s
kdc_tcp_listen = %[1]s
[realms]
TEST = {
kdc = %[1]s
database_name = %[2]s/principals
key_stash_file = %[2]s/stash
}
`, address, dir))

	env, keytab := []string{"KRB5_CONFIG=" + conf, "KRB5_KDC_PROFILE=" + conf}, dir+"/keytab"
	output(t, env, "kdb5_util", "create", "-s", "-P", "secret")

	for _, command := range []string{
		"addprinc -randkey hdfs/localhost", "addprinc -randkey HTTP/localhost", "addprinc -randkey ann",
		"ktadd -k " + dir + "/outdated ann", "ktadd -k " + keytab + " hdfs/localhost HTTP/localhost ann",
	} {
		output(t, env, "kadmin.local", "-q", command)
	}

	kdc := &storeserver.Process{Args: []string{"krb5kdc", "-n"}, Env: env, Address: address, Log: dir + "/log"}
	defer kdc.Kill()

	must(t, kdc.Start(t.Context()))
	settings := map[string]string{
		"hadoop.security.authentication": "kerberos", "hadoop.rpc.protection": "privacy",
		"dfs.block.access.token.enable": "true", "ignore.secure.ports.for.testing": "true",
		"dfs.namenode.kerberos.principal": "hdfs/localhost@TEST", "dfs.namenode.keytab.file": keytab,
		"dfs.datanode.kerberos.principal": "hdfs/localhost@TEST", "dfs.datanode.keytab.file": keytab,
		"dfs.web.authentication.kerberos.principal": "HTTP/localhost@TEST",
		"dfs.encrypt.data.transfer":                 "true",
		"dfs.encrypt.data.transfer.cipher.suites":   "AES/CTR/NoPadding",
		"dfs.http.policy":                           "HTTPS_ONLY", "dfs.datanode.https.address": "127.0.0.1:0",
		"dfs.namenode.https-address.cluster.a": "127.0.0.1:0", "dfs.namenode.https-address.cluster.b": "127.0.0.1:0",
	}

	resources, certificate := newKeyStore(t)
	java := "JAVA_TOOL_OPTIONS=-Djava.security.krb5.conf=" + conf + " -Xbootclasspath/a:" + resources

	s, err := start(t, storeserver.Config{Scheme: "hdfs", Env: []string{java}, Settings: settings, DataNodes: 3})
	must(t, err)
	s.refuses(t, s.Root, nil, dfs.InvalidArgument, "keytab_file")
	s.Options = s.with(map[string]string{"principal": "ann", "keytab_file": keytab, "krb5_conf": conf})
	roundTrip(t, s.open(t, s.newURI(t), nil))
	s.refuses(t, s.Root, map[string]string{"keytab_file": dir + "/outdated"}, dfs.PermissionDenied, "keytab")

	d := s.newDirectory(t, map[string]string{"ca_file": certificate})
	name, _ := d.expectErasureCoded()
	_, err = s.open(t, s.Root+d.path, nil).Open(t.Context(), name, 0, 1)
	if text := fmt.Sprint(err); !dfs.IsKind(err, dfs.UnderStore) || !strings.Contains(text, "ca_file") ||
		strings.Contains(text, "delegation") {
		t.Errorf("a read without the certificate: %v", err)
	}
}

// newKeyStore returns a directory with Hadoop's ssl-server.xml, and the file with its certificate.
func newKeyStore(t *testing.T) (dir, certificate string) {
	dir = t.TempDir()
	certificate = dir + "/certificate.pem"
	keytool := []string{"keytool", "-keystore", dir + "/keys", "-storepass", "secret", "-alias", "server"}
	output(t, nil, slices.Concat(keytool, []string{
		"-genkeypair", "-keyalg", "EC", "-dname", "CN=localhost", "-ext", "SAN=dns:localhost,ip:127.0.0.1",
	})...)
	output(t, nil, slices.Concat(keytool, []string{"-exportcert", "-rfc", "-file", certificate})...)

	must(t, os.WriteFile(dir+"/ssl-server.xml", fmt.Appendf(nil, `<configuration>
<property><name>ssl.server.keystore.location</name><value>%s/keys</value></property>
<property><name>ssl.server.keystore.password</name><value>secret</value></property>
<property><name>ssl.server.keystore.keypassword</name><value>secret</value></property>
</configuration>`, dir), 0o644))
	return dir, certificate
}

// testEncryptionZone checks that Hadoop's client can read what the driver has encrypted. Hadoop's
// test cluster has no KMS, so the test serves one key itself.
func testEncryptionZone(t *testing.T) {
	encode := base64.RawURLEncoding.EncodeToString
	key := map[string]any{"name": "key", "versionName": "EEK", "material": encode(randomBytes(16))}
	kms := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var response any = key
		if strings.HasSuffix(r.URL.Path, "/_metadata") {
			response = map[string]any{
				"name": "key", "cipher": "AES/CTR/NoPadding", "length": 128, "versions": 1,
				"created": time.Now().UnixMilli(),
			}
		} else if r.URL.Query().Get("eek_op") == "generate" {
			response = []any{
				map[string]any{"versionName": "key@0", "iv": encode(randomBytes(16)), "encryptedKeyVersion": key},
			}
		}

		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(response)
	}))
	defer kms.Close()

	s, err := start(t, storeserver.Config{Scheme: "hdfs", Settings: map[string]string{
		"hadoop.security.key.provider.path": "kms://http@" + kms.Listener.Addr().String() + "/kms",
	}})
	must(t, err)

	d := s.newDirectory(t, nil)
	d.command("encrypt", d.path)
	content := randomBytes(largeBytes)
	must(t, d.write("f", content, func() {}))
	d.expect("f", content)
	if bytes.Equal(d.get("/.reserved/raw"+d.path+"/f"), content) {
		t.Error("the DataNodes have the plain text")
	}
}

// largeBytes is more than a writer keeps in memory, so a part of the file is sent before Commit.
const largeBytes = 17<<20 + 333

// smallBlocks are options with which the writer's buffer ends within the second block.
var smallBlocks = map[string]string{"block_size": fmt.Sprint(10 << 20)}

func randomBytes(n int) []byte {
	b := make([]byte, n)
	_, _ = rand.Read(b)
	return b
}

// hdfsDirectory is a new directory, which both the driver and Hadoop's client use.
type hdfsDirectory struct {
	*testing.T
	s     *server
	path  string
	store ufs.Store // It does not retry.
}

func (s *server) newDirectory(t *testing.T, options map[string]string) *hdfsDirectory {
	uri := s.newURI(t)
	return &hdfsDirectory{T: t, s: s, path: strings.TrimPrefix(uri, s.Root), store: s.open(t, uri, options)}
}

func (d *hdfsDirectory) command(words ...string) {
	d.Helper()
	must(d.T, d.s.Command(d.Context(), strings.Join(words, " ")))
}

// put writes a file with Hadoop's client.
func (d *hdfsDirectory) put(name string, content []byte) {
	d.command("put", writeFile(d.T, string(content)), d.path+"/"+name)
}

// query returns what a command writes about the file at an absolute path.
func (d *hdfsDirectory) query(command, path string) []byte {
	d.Helper()
	local := filepath.Join(d.TempDir(), "result")
	d.command(command, local, path)
	result, err := os.ReadFile(local)
	must(d.T, err)
	return result
}

// get reads a file with Hadoop's client.
func (d *hdfsDirectory) get(path string) []byte { return d.query("get", path) }

// dataNodes returns the addresses of the DataNodes of each block of a file.
func (d *hdfsDirectory) dataNodes(name string) (blocks [][]string) {
	for line := range strings.Lines(string(d.query("locate", d.path+"/"+name))) {
		blocks = append(blocks, strings.Fields(line))
	}
	return blocks
}

// temporary returns the name of the only file that is being written.
func (d *hdfsDirectory) temporary() string {
	d.Helper()
	_, rest, found := strings.Cut(d.s.hadoop(d.T, "-ls", "-C", d.path), ufs.TempPrefix)
	if !found {
		d.Fatal("there is no temporary file")
	}
	return ufs.TempPrefix + strings.Fields(rest)[0]
}

// stop stops DataNodes until the test ends.
func (d *hdfsDirectory) stop(addresses ...string) {
	for _, address := range addresses {
		d.command("stop-datanode", address)
	}
	d.Cleanup(func() { must(d.T, d.s.Command(context.Background(), "start-datanodes")) })
}

// hang replaces a DataNode with a listener that never responds, and returns a function that counts
// the connections on which a request has arrived.
func (d *hdfsDirectory) hang(address string) (requests func() int64) {
	d.stop(address)
	l, err := net.Listen("tcp", address)
	must(d.T, err)
	d.Cleanup(func() { _ = l.Close() })

	var count atomic.Int64
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			context.AfterFunc(d.Context(), func() { _ = conn.Close() })
			go func() {
				if n, _ := conn.Read(make([]byte, 1)); n > 0 {
					count.Add(1)
				}
			}()
		}
	}()
	return count.Load
}

// write writes a file with the driver, and calls beforeCommit in between.
func (d *hdfsDirectory) write(name string, content []byte, beforeCommit func()) error {
	w, err := d.store.Create(d.Context(), name, ufs.CreateOptions{})
	if err != nil {
		return err
	}
	defer w.Abort()

	for page := range slices.Chunk(content, dfs.PageSizeBytes) {
		if _, err := w.Write(page); err != nil {
			return err
		}
	}

	beforeCommit()
	_, err = w.Commit(d.Context(), ufs.CommitOptions{Mode: 0o644})
	return err
}

// expect checks that both the driver and Hadoop's client read the given content.
func (d *hdfsDirectory) expect(name string, want []byte) {
	d.Helper()
	if got := ufstest.Get(d.Context(), d.T, d.store, name, 0, 1<<30); !bytes.Equal(got, want) {
		d.Errorf("the driver reads %d bytes of %s instead of %d, or wrong ones", len(got), name, len(want))
	}
	if got := d.get(d.path + "/" + name); !bytes.Equal(got, want) {
		d.Errorf("Hadoop reads %d bytes of %s instead of %d, or wrong ones", len(got), name, len(want))
	}
}

// expectReplicas checks that each block of a file has three replicas.
func (d *hdfsDirectory) expectReplicas(name string) {
	d.Helper()
	testenv.Until(d.T, "the DataNodes have reported three replicas of each block", func() bool {
		return !slices.ContainsFunc(d.dataNodes(name), func(nodes []string) bool { return len(nodes) < 3 })
	})
}

// retry makes the driver's calls wait while HDFS is unavailable.
func (d *hdfsDirectory) retry() {
	d.store = ufs.Retry(host.NewReal(), d.store, ufs.RetryOptions{Attempts: 1000, Budget: 1e6})
}

// testHDFSFailures runs the tests that need several DataNodes. Most do not retry, because the
// driver itself must get around a DataNode.
func testHDFSFailures(t *testing.T, b *table) {
	s, err := start(t, storeserver.Config{Scheme: "hdfs", DataNodes: 5, Settings: map[string]string{
		"dfs.replication": "3", "dfs.client.socket-timeout": "10000", "dfs.client.retry.window.base": "100",
		// The NameNode must not restore replicas that the driver has failed to write.
		"dfs.namenode.replication.max-streams": "0", "dfs.namenode.replication.max-streams-hard-limit": "0",
	}})
	must(t, err)

	for _, c := range []struct {
		name string
		test func(*hdfsDirectory)
	}{
		{"DeadDataNode", testDeadDataNode},
		{"HungDataNode", testHungDataNode},
		{"DataNodeDiesInWrite", testDataNodeDiesInWrite},
		{"LostBlock", testLostBlock},
		{"IdleWriter", testIdleWriter},
		{"LostReplyInWrite", testLostReplyInWrite},
		{"AbortAfterLostReply", testAbortAfterLostReply},
		{"HungNameNode", testHungNameNode},
		{"SafeMode", testSafeMode},
		{"Failover", testFailover},
		{"ErasureCoding", testErasureCoding},
	} {
		b.run(t, c.name, s, "", func(t *testing.T) { c.test(s.newDirectory(t, smallBlocks)) })
	}
}

// testDeadDataNode writes 100 files while the NameNode still lists a dead DataNode. Each block must
// get all its replicas, and the DataNode must be used again when it is back.
func testDeadDataNode(d *hdfsDirectory) {
	before := randomBytes(1000)
	d.put("before", before)
	dead := d.dataNodes("before")[0][0]
	d.stop(dead)

	for i := range 100 {
		content := randomBytes(1000 + i)
		if i%10 == 0 {
			content = randomBytes(largeBytes)
		}

		name := fmt.Sprint(i)
		must(d.T, d.write(name, content, func() {}))
		d.expect(name, content)
		d.expectReplicas(name)
		must(d.T, d.store.Remove(d.Context(), name))
	}
	d.expect("before", before)

	d.command("start-datanodes")
	testenv.UntilWithin(d.T, time.Minute, "a new block is on the DataNode that has returned", func() bool {
		must(d.T, d.write("after", before, func() {}))
		return slices.Contains(d.dataNodes("after")[0], dead)
	})
}

// testHungDataNode checks that reads and writes wait for a hung DataNode only once.
func testHungDataNode(d *hdfsDirectory) {
	content := randomBytes(1000)
	d.put("before", content)
	requests := d.hang(d.dataNodes("before")[0][0])

	for range 50 {
		if got := ufstest.Get(d.Context(), d.T, d.store, "before", 0, 1000); !bytes.Equal(got, content) {
			d.Fatal("the file has another content")
		}
	}
	reads := requests()

	for range 50 {
		must(d.T, d.write("f", content, func() {}))
	}
	if writes := requests() - reads; reads > 1 || writes != 1 {
		d.Errorf("%d reads and %d writes went to the hung DataNode, want one of each", reads, writes)
	}
}

// testDataNodeDiesInWrite stops DataNodes that have a part of a block which the writer has dropped
// from its buffer. The block must be completed on the others. The NameNode does not tell a
// DataNode's place in the pipeline, so the test is repeated.
func testDataNodeDiesInWrite(parent *hdfsDirectory) {
	for _, dying := range []int{1, 1, 2, 2} {
		parent.Run(fmt.Sprint(dying), func(t *testing.T) {
			d := parent.s.newDirectory(t, smallBlocks)
			content := randomBytes(largeBytes + 4<<20)
			must(t, d.write("f", content, func() { d.stop(d.dataNodes(d.temporary())[1][:dying]...) }))
			d.expect("f", content)
		})
	}
}

// testLostBlock checks that a write fails for good if all copies of some of its data are lost.
func testLostBlock(d *hdfsDirectory) {
	err := d.write("f", randomBytes(largeBytes), func() { d.stop(d.dataNodes(d.temporary())[1]...) })
	if !dfs.IsKind(err, dfs.DataLost) || !strings.Contains(err.Error(), "write the file again") {
		d.Errorf("the write: %v", err)
	}
	if got := names(d.T, d.store, ""); got != "" {
		d.Errorf("the directory has %s", got)
	}
}

// testIdleWriter pauses for longer than the DataNodes wait. The block must keep its replicas.
func testIdleWriter(d *hdfsDirectory) {
	content := randomBytes(largeBytes)
	must(d.T, d.write("f", content, func() { time.Sleep(25 * time.Second) }))
	d.expect("f", content)
	d.expectReplicas("f")
}

// testLostReplyInWrite loses each of the NameNode's replies in turn while a large file is written.
func testLostReplyInWrite(d *hdfsDirectory) {
	d.retry()
	content := randomBytes(largeBytes + 4<<20)
	for n, lost := 1, true; lost; n++ {
		wasLost := d.s.Proxy.LoseReply(n)
		err := d.write("f", content, func() {})
		lost = wasLost()
		must(d.T, err)

		d.expect("f", content)
		must(d.T, d.store.Remove(d.Context(), "f"))
	}
}

// testAbortAfterLostReply gives up a commit whose reply is lost. The file must stay if the rename
// has taken effect.
func testAbortAfterLostReply(d *hdfsDirectory) {
	d.put("f", []byte("old"))
	for n, lost := 1, true; lost; n++ {
		w, err := d.store.Create(d.Context(), "f", ufs.CreateOptions{})
		must(d.T, err)
		_, err = w.Prepare(d.Context())
		must(d.T, err)

		wasLost := d.s.Proxy.LoseReply(n)
		_, _ = w.Commit(d.Context(), ufs.CommitOptions{Mode: 0o644})
		lost = wasLost()
		w.Abort()

		time.Sleep(time.Second) // Abort works in the background.
		_, err = d.store.Stat(d.Context(), "f")
		must(d.T, err)
	}
}

// testHungNameNode puts a NameNode that never responds before the active one.
func testHungNameNode(d *hdfsDirectory) {
	hung, err := net.Listen("tcp", "127.0.0.1:0")
	must(d.T, err)
	defer hung.Close()

	nameNodes := d.s.NameNodes()
	store := d.s.open(d.T, fmt.Sprintf("hdfs://%s,%s,%s%s", hung.Addr(), nameNodes[0], nameNodes[1], d.path), nil)
	roundTrip(d.T, store)
}

// testSafeMode checks that changes are Unavailable in safe mode, and that a writer continues after.
func testSafeMode(d *hdfsDirectory) {
	d.put("old", []byte("old"))
	content := randomBytes(largeBytes)
	w, err := d.store.Create(d.Context(), "f", ufs.CreateOptions{})
	must(d.T, err)
	defer w.Abort()
	_, err = w.Write(content)
	must(d.T, err)

	d.command("safe-mode ENTER")
	_, commitErr := w.Commit(d.Context(), ufs.CommitOptions{Mode: 0o644})
	for call, err := range map[string]error{
		"commit": commitErr,
		"create": d.write("new", nil, func() {}),
		"mkdir":  d.store.Mkdir(d.Context(), "dir", ufs.Attributes{}),
		"rename": d.store.Rename(d.Context(), "old", "moved", ufs.RenameOptions{}),
		"remove": d.store.Remove(d.Context(), "old"),
	} {
		if !dfs.IsKind(err, dfs.Unavailable) || !strings.Contains(err.Error(), "safe mode") {
			d.Errorf("%s in safe mode: %v", call, err)
		}
	}
	d.expect("old", []byte("old"))

	d.command("safe-mode LEAVE")
	_, err = w.Commit(d.Context(), ufs.CommitOptions{Mode: 0o644})
	must(d.T, err)
	d.expect("f", content)
}

// testFailover writes 100 files across 20 seconds without an active NameNode. Some have been sent
// in part when the NameNode stops, and some begin while there is none.
func testFailover(d *hdfsDirectory) {
	const writers, filesEach = 5, 20
	d.retry()
	small, large := randomBytes(1000), randomBytes(largeBytes+4<<20)
	content := func(writer, file int) []byte {
		if file == 1 && writer%2 == 0 {
			return large
		}
		return small
	}

	var all, begun sync.WaitGroup
	down := make(chan struct{})
	begun.Add(writers)

	for writer := range writers {
		all.Go(func() {
			pause := sync.OnceFunc(func() { begun.Done(); <-down })
			defer pause()

			for file := range filesEach {
				err := d.write(fmt.Sprint(writer, "-", file), content(writer, file), func() {
					if file == 1 {
						pause()
					}
				})
				if err != nil {
					d.Error(err)
				}
			}
		})
	}

	begun.Wait()
	all.Go(func() {
		if err := d.s.Command(d.Context(), "failover 20"); err != nil {
			d.Error(err)
		}
	})

	bare := d.store.(interface{ Unwrap() ufs.Store }).Unwrap()
	for limit := time.Now().Add(time.Minute); time.Now().Before(limit); time.Sleep(10 * time.Millisecond) {
		if _, err := bare.Stat(d.Context(), ""); err != nil {
			break
		}
	}
	close(down)
	all.Wait()

	for writer := range writers {
		for file := range filesEach {
			d.expect(fmt.Sprint(writer, "-", file), content(writer, file))
		}
	}
}

// expectErasureCoded has Hadoop's client write an erasure-coded file of several block groups, and
// reads ranges of it. It returns the file's name and content.
func (d *hdfsDirectory) expectErasureCoded() (string, []byte) {
	const name, cell = "a+b %20 ?#&;", 1 << 20
	content := randomBytes(largeBytes)
	d.command("erasure-code", d.path)
	d.put(name, content)
	d.expect(name, content)

	for _, r := range [][2]int{{0, 1}, {cell - 5, 10}, {8*cell - 1, 3 * cell}, {largeBytes - 7, 100}, {largeBytes, 1}} {
		got := ufstest.Get(d.Context(), d.T, d.store, name, int64(r[0]), int64(r[1]))
		if !bytes.Equal(got, content[r[0]:min(r[0]+r[1], largeBytes)]) {
			d.Errorf("the range %d+%d has %d bytes, or wrong ones", r[0], r[1], len(got))
		}
	}
	return name, content
}

func testErasureCoding(d *hdfsDirectory) {
	name, content := d.expectErasureCoded()
	if err := d.write("new", content[:10], func() {}); !dfs.IsKind(err, dfs.UnsupportedFeature) {
		d.Errorf("a write in an erasure-coded directory: %v", err)
	}

	d.s.hadoop(d.T, "-chmod", "600", d.path+"/*")
	stranger := d.s.open(d.T, d.s.Root+d.path, map[string]string{"user": "eve"})
	if _, err := stranger.Open(d.Context(), name, 0, 1); !dfs.IsKind(err, dfs.PermissionDenied) {
		d.Errorf("a stranger reads: %v", err)
	}

	// A reader returns the version that its fingerprint names, or fails.
	entry, err := d.store.Stat(d.Context(), name)
	must(d.T, err)
	r, err := d.store.Open(d.Context(), name, 0, 1<<30)
	must(d.T, err)
	defer r.Close()

	replacement := randomBytes(largeBytes)
	d.put(name, replacement)
	got, err := io.ReadAll(r)
	if ufs.FingerprintOf(r) != entry.Fingerprint || !bytes.HasPrefix(content, got) ||
		(err == nil && len(got) < len(content)) {
		d.Errorf("a reader of the replaced file has the fingerprint %q, want %q, and %d bytes: %v",
			ufs.FingerprintOf(r), entry.Fingerprint, len(got), err)
	}

	// The first DataNode has data, and is also the first whose WebHDFS the driver tries.
	d.stop(d.dataNodes(name)[0][0])
	d.expect(name, replacement)
}

// testDirectoryGroup checks that new entries get their directory's group, and not their creator's,
// both in the namespace and in HDFS.
func (c cluster) testDirectoryGroup(t *testing.T, s *server) {
	d := s.newDirectory(t, nil)
	s.hadoop(t, "-chgrp", "daemon", d.path)
	c.forebay(t, s, "fs", "mount", "/group", s.Root+d.path)
	at := c.fuse(t) + "/group/"

	must(t, os.MkdirAll(at+"a/b", 0o755))
	must(t, os.WriteFile(at+"a/b/fuse", []byte("x"), 0o644))
	c.forebay(t, nil, "fs", "mkdir", "-p", "/group/c/d")
	c.forebay(t, nil, "fs", "put", writeFile(t, "x"), "/group/put")
	c.forebay(t, nil, "fs", "put", "--write-type", "ASYNC_THROUGH", writeFile(t, "x"), "/group/async")

	unnamed, err := os.OpenFile(at, os.O_RDWR|unix.O_TMPFILE, 0o644)
	must(t, err)
	must(t, unix.Linkat(unix.AT_FDCWD, fmt.Sprint("/proc/self/fd/", unnamed.Fd()), unix.AT_FDCWD, at+"linked",
		unix.AT_SYMLINK_FOLLOW))
	must(t, unnamed.Close())

	for _, name := range []string{"a", "a/b", "a/b/fuse", "c", "c/d", "put", "async", "linked"} {
		var e ufs.Entry
		testenv.UntilWithin(t, time.Minute, name+" is persisted", func() bool {
			e, err = d.store.Stat(t.Context(), name)
			return err == nil
		})

		status := c.forebay(t, nil, "fs", "stat", "/group/"+name)
		if e.Group != "daemon" || !strings.Contains(status, "daemon") {
			t.Errorf("%s has the group %s in HDFS, and the status\n%s", name, e.Group, status)
		}
	}
}
