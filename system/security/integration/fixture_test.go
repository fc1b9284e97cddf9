//go:build e2e

// Package integration_test attacks real Forebay processes. Run it with make test-security.
package integration_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/hosttest"
	"github.com/forebay/forebay/system/node/testcluster"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/security"
	"github.com/forebay/forebay/system/security/transport"
	"github.com/forebay/forebay/system/testenv"
)

// fixture is a running cluster, either with TLS or from 'forebay up'.
type fixture struct {
	*testing.T
	ctx             context.Context
	dir             string
	cluster         *testcluster.Cluster // nil for 'forebay up'
	masters         []string
	worker, journal string // addresses
	masterPID       int
	metrics         []string // URLs
	cli             []string // the beginning of an admin's command line
	adminHost       host.Host
	root            *client.Client
}

func newFixture(t *testing.T) *fixture {
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	t.Cleanup(cancel)
	return &fixture{T: t, ctx: ctx, dir: t.TempDir()}
}

// startTLS starts a cluster with one master and one worker, which have the environment env.
func startTLS(t *testing.T, env ...string) *fixture {
	f := newFixture(t)
	under := filepath.Join(f.dir, "under")
	f.ok(os.Mkdir(under, 0o755))
	c, err := testcluster.Start(testcluster.Config{
		Binary: testenv.Forebay(t), Dir: f.dir, Masters: 1, Workers: 1, Capacity: "512MiB", RootURI: under,
		TLS: true, Env: env,
	})
	f.ok(err)
	t.Cleanup(func() { f.ok(c.Close()) })

	f.ok(c.Ready(f.ctx))
	m := c.Nodes("master")[0]
	f.cluster, f.masters, f.worker, f.journal, f.masterPID = c, c.Masters(),
		c.Nodes("worker")[0].Address, m.Journal, m.PID()
	f.cli = c.CLI()
	f.adminHost = c.Host()
	f.root = f.client(f.adminHost)
	return f
}

// startUp runs 'forebay up'.
func startUp(t *testing.T) *fixture {
	f := newFixture(t)
	f.ok(os.Chmod(filepath.Dir(f.dir), 0o755)) // A private parent would close the root store.
	port, err := hosttest.FreePorts(81)
	f.ok(err)
	log, err := os.Create(filepath.Join(f.dir, "up.log"))
	f.ok(err)
	cmd := exec.Command(testenv.Forebay(t), "up", "--dir", f.dir, "--port", strconv.Itoa(port), "--log", "debug")
	cmd.Stderr, cmd.SysProcAttr = log, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	out, err := cmd.StdoutPipe()
	f.ok(err)
	f.ok(cmd.Start())
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		_ = log.Close()
	})

	_, err = out.Read(make([]byte, 1)) // It prints nothing until it is ready.
	f.ok(err)
	at := func(offset int) string { return fmt.Sprintf("127.0.0.1:%d", port+offset) }
	f.masters, f.journal, f.worker, f.masterPID = []string{at(0)}, at(1), at(20), cmd.Process.Pid
	f.metrics = []string{"http://" + at(40) + "/metrics", "http://" + at(60) + "/metrics"}
	f.cli, f.adminHost = []string{testenv.Forebay(t), "--master", at(0)}, f.hostWith(transport.Config{})
	f.root = f.client(f.adminHost)
	return f
}

// onBoth runs test on a cluster with TLS, and on 'forebay up'.
func onBoth(t *testing.T, test func(*fixture), env ...string) {
	t.Run("tls", func(t *testing.T) { test(startTLS(t, env...)) })
	t.Run("up", func(t *testing.T) { test(startUp(t)) })
}

func (f *fixture) ok(err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

func (f *fixture) hostWith(c transport.Config) host.Host {
	t, err := transport.Open(c)
	f.ok(err)
	return t.Host(host.NewReal())
}

// hostOf returns a host with the certificate of a principal.
func (f *fixture) hostOf(principal string) host.Host {
	dir, err := f.cluster.Certs(principal)
	f.ok(err)
	return f.hostWith(transport.Config{Dir: dir})
}

// caOnly returns a directory with the cluster's CA but no certificate.
func (f *fixture) caOnly() string {
	dir := f.TempDir()
	f.ok(os.Link(filepath.Join(f.dir, "ca", "ca.crt"), filepath.Join(dir, "ca.crt")))
	return dir
}

// attackerUID is the user that attacks a loopback cluster.
const attackerUID = 65534

// dialAsAttacker opens a connection whose socket belongs to attackerUID. It needs root.
func dialAsAttacker(ctx context.Context, address string) (net.Conn, error) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	_ = syscall.Setfsuid(attackerUID)
	defer func() { _ = syscall.Setfsuid(0) }()
	return new(net.Dialer).DialContext(ctx, "tcp", address)
}

type attackerHost struct{ host.Host }

func (h attackerHost) Dial(target string, options ...grpc.DialOption) (host.Conn, error) {
	return h.Host.Dial(target, append(options, grpc.WithContextDialer(dialAsAttacker))...)
}

// attacker returns the host and the name of an ordinary user.
func (f *fixture) attacker() (host.Host, string) {
	if f.cluster != nil {
		return f.hostOf("user/mallory"), "mallory"
	} else if os.Geteuid() != 0 {
		testenv.Missing(f, "connecting as another local user needs root")
	}
	name, _ := transport.Account(attackerUID)
	return attackerHost{host.NewReal()}, name
}

// client returns a client that acts as the owner of h's credential.
func (f *fixture) client(h host.Host) *client.Client {
	c, err := hostclient.On(h, client.Config{Masters: f.masters})
	f.ok(err)
	f.Cleanup(func() { _ = c.Close() })
	return c
}

func (f *fixture) dial(h host.Host, address string) host.Conn {
	conn, err := h.Dial(address)
	f.ok(err)
	f.Cleanup(func() { _ = conn.Close() })
	return conn
}

func (f *fixture) mastersOf(h host.Host) *admin.Masters {
	m := admin.NewMasters(h, f.masters, 20*time.Second)
	f.Cleanup(func() { _ = m.Close() })
	return m
}

// run runs the forebay command as an admin, and returns all of its output.
func (f *fixture) run(args ...string) (string, error) {
	out, err := exec.CommandContext(f.ctx, f.cli[0], append(slices.Clone(f.cli[1:]), args...)...).CombinedOutput()
	return string(out), err
}

func (f *fixture) mustRun(args ...string) string {
	f.Helper()
	out, err := f.run(args...)
	if err != nil {
		f.Fatalf("forebay %v: %v\n%s", args, err, out)
	}
	return out
}

type auditRecord struct{ Msg, Principal, User, Peer, Op, Path, Detail, Error string }

// auditCount returns the number of records of a kind, in all audit logs, whose operation begins
// with op.
func (f *fixture) auditCount(kind security.EventKind, op string) (n int) {
	files, err := filepath.Glob(filepath.Join(f.dir, "audit", "*.log"))
	f.ok(err)

	for _, name := range files {
		file, err := os.Open(name)
		f.ok(err)

		for d := json.NewDecoder(file); ; {
			var r auditRecord
			if err := d.Decode(&r); err == io.EOF || err == io.ErrUnexpectedEOF {
				break
			} else {
				f.ok(err)
				if r.Msg == string(kind) && strings.HasPrefix(r.Op, op) && r.Peer != "" {
					n++
				}
			}
		}
		f.ok(file.Close())
	}
	return n
}

// refused checks that attempt is denied, and that this is recorded as an operation that begins with
// op.
func (f *fixture) refused(what, op string, attempt func() error) {
	f.Helper()
	before := f.auditCount(security.Denial, op)
	if err := rpc.FromStatus(attempt()); !security.IsDenial(err) {
		f.Errorf("%s: got %v, want a denial", what, err)
		return
	}
	testenv.UntilWithin(f, time.Minute, "the audit log has the attempt to "+what, func() bool {
		return f.auditCount(security.Denial, op) > before
	})
}

// status returns the status of path, with the block token of c's principal.
func (f *fixture) status(c *client.Client, path string) *dfs.FileStatus {
	s, err := c.Stat(f.ctx, path)
	f.ok(err)
	return s
}
