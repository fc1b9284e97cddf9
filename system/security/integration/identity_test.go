//go:build e2e

package integration_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/gateway/auth"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/security"
	"github.com/forebay/forebay/system/security/transport"
	"github.com/forebay/forebay/system/testenv"
)

// issue has c create a token, and returns it with a host that uses it.
func (f *fixture) issue(c *client.Client, wanted auth.Credential) (auth.Credential, host.Host) {
	f.Helper()
	wanted.Kind = auth.Token
	token, err := auth.NewStore(c).Create(f.ctx, wanted)
	f.ok(err)
	return token, f.hostWith(transport.Config{Dir: f.caOnly(), Token: token.Secret})
}

func (f *fixture) fails(what string, want dfs.Kind, err error) {
	f.Helper()
	if err := rpc.FromStatus(err); !dfs.IsKind(err, want) {
		f.Errorf("%s: got %v, want %v", what, err, want)
	}
}

func (f *fixture) restartMaster() {
	master := f.cluster.Nodes("master")[0]
	master.Stop()
	f.ok(master.Start())
	f.ok(f.cluster.Ready(f.ctx))
}

// writeForGroup creates a file that only root and a group may read.
func (f *fixture) writeForGroup(path, group string) {
	f.ok(f.root.WriteFile(f.ctx, path, []byte("data"), client.WithMode(0o600)))
	f.mustRun("fs", "setfacl", "--modify", "g:"+group+":r", path)
}

// TestGroupChanges checks that additions and removals apply to the next request of every kind of
// caller, whatever groups it names, and survive a restart.
func TestGroupChanges(t *testing.T) {
	f := startTLS(t)
	f.writeForGroup("/file", "lab")

	lab := []string{"lab"}
	_, token := f.issue(f.root, auth.Credential{User: "ann", Groups: lab})
	callers := map[string]*client.Client{
		"certificate":  f.client(f.hostOf("user/ann")),
		"token":        f.client(token),
		"job":          f.client(f.hostOf("worker/jobs")).As(dfs.Identity{User: "ann", Groups: lab}),
		"shared mount": f.client(f.hostOf("gateway/g")).As(dfs.Identity{User: "ann", Groups: lab, Gateway: "root"}),
	}
	read := func(name string) error { return failure(callers[name].ReadFile(f.ctx, "/file")) }

	f.fails("read before the addition", dfs.PermissionDenied, read("certificate"))
	for name, c := range callers {
		f.fails("join a group with a "+name, dfs.PermissionDenied,
			auth.NewStore(c).SetMembership(f.ctx, security.Membership{User: "ann", Group: "lab", Member: true}))
	}

	f.mustRun("auth", "group", "add", "lab", "ann")
	for name := range callers {
		f.ok(read(name))
	}

	f.mustRun("auth", "group", "rm", "lab", "ann")
	for name := range callers {
		f.fails("read with a "+name, dfs.PermissionDenied, read(name))
	}
	f.restartMaster()
	f.fails("read after a restart", dfs.PermissionDenied, read("token"))

	f.mustRun("auth", "group", "forget", "lab", "ann")
	f.ok(read("token"))
	f.fails("read after forgetting", dfs.PermissionDenied, read("certificate"))
}

// TestGroupRemovalOnSharedMount checks that a removal stops a process that still has the group on
// its machine, although the kernel and the mount have cached the file.
func TestGroupRemovalOnSharedMount(t *testing.T) {
	testenv.NeedRoot(t)
	testenv.NeedFUSE(t)
	f := startTLS(t)
	f.writeForGroup("/file", "root")
	point := t.TempDir()
	f.ok(os.Chmod(filepath.Dir(point), 0o755))
	f.mustRun("mount", point, "--allow-other", "--acl", "--background", "--staging-dir", t.TempDir())
	t.Cleanup(func() { f.ok(exec.Command("umount", "-l", point).Run()) })

	read := func() error {
		cmd := exec.CommandContext(f.ctx, "cat", filepath.Join(point, "file"))
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: attackerUID, Gid: 0}}
		cmd.Stderr = t.Output()
		return cmd.Run()
	}

	user, _ := transport.Account(attackerUID)
	f.ok(read())
	f.mustRun("auth", "group", "rm", "root", user)
	if read() == nil {
		t.Error("the removed user can still read")
	}

	f.mustRun("auth", "group", "add", "root", user)
	f.ok(read())
}

// TestOwnCredentials checks that what a user issues is bounded by, and ends with, its issuer.
func TestOwnCredentials(t *testing.T) {
	f := startTLS(t)
	ann, bob := f.client(f.hostOf("user/ann")), f.client(f.hostOf("user/bob"))
	parent, parentHost := f.issue(ann, auth.Credential{Expires: time.Now().Add(time.Hour)})
	viaParent := f.client(parentHost)
	child, _ := f.issue(viaParent, auth.Credential{})
	if child.User != "ann" || !child.Expires.Equal(parent.Expires) {
		t.Errorf("got a token of %q until %v", child.User, child.Expires)
	}

	for what, c := range map[string]auth.Credential{
		"another user": {User: "bob"}, "a group": {Groups: []string{"root"}},
		"a longer life": {Expires: parent.Expires.Add(time.Second)},
	} {
		c.Kind = auth.Key
		f.fails("ask for "+what, dfs.PermissionDenied, failure(auth.NewStore(viaParent).Create(f.ctx, c)))
	}

	sameID := auth.Credential{Kind: auth.Token, ID: parent.ID, Secret: security.HashToken("")}
	f.fails("replace another's", dfs.AlreadyExists, admin.For(bob).CreateCredential(f.ctx, sameID))
	f.fails("see another's", dfs.NotFound, failure(auth.NewStore(bob).Get(f.ctx, auth.Token, parent.ID)))
	f.fails("revoke another's", dfs.NotFound, auth.NewStore(bob).Revoke(f.ctx, auth.Token, parent.ID))
	if own, err := auth.NewStore(ann).Get(f.ctx, auth.Token, parent.ID); err != nil || own.Secret != "" {
		t.Errorf("the listing has the secret %q: %v", own.Secret, err)
	}

	verify := func(c auth.Credential) error { return failure(f.mastersOf(f.adminHost).WhoAmI(f.ctx, c.Secret)) }
	f.ok(verify(child))
	f.ok(auth.NewStore(ann).Revoke(f.ctx, auth.Token, parent.ID))
	f.ok(admin.For(bob).CreateCredential(f.ctx, sameID))
	f.fails("use the child of a revoked token", dfs.Unauthenticated, verify(child))

	f.issue(ann, auth.Credential{Expires: time.Now().Add(-time.Hour)}) // It must not count.
	var last auth.Credential
	for range 255 {
		last, _ = f.issue(ann, auth.Credential{})
	}
	f.restartMaster()
	f.fails("exceed the limit", dfs.NoSpace, failure(auth.NewStore(ann).Create(f.ctx, auth.Credential{Kind: auth.Key})))
	f.issue(bob, auth.Credential{})

	f.ok(verify(last))
	f.mustRun("auth", "revoke", filepath.Join(f.dir, "certs/user/ann/tls.crt"))
	f.fails("use the child of a revoked certificate", dfs.Unauthenticated, verify(last))
}

// TestScopes tries to leave the scope of root's tokens, which no file permission stops.
func TestScopes(t *testing.T) {
	f := startTLS(t)
	ctx := f.ctx
	data := []byte("data")
	f.ok(f.root.Mkdir(ctx, "/in"))
	f.ok(f.root.WriteFile(ctx, "/inner", data))
	token := strings.TrimSpace(f.mustRun("auth", "token", "create", "--path", "/in/"))
	limited := f.hostWith(transport.Config{Dir: f.caOnly(), Token: token})
	_, readOnly := f.issue(f.root, auth.Credential{Scope: dfs.Scope{ReadOnly: true}})
	_, belowFile := f.issue(f.root, auth.Credential{Scope: dfs.Scope{Path: "/inner/x"}})

	c, reader := f.client(limited), f.client(readOnly)
	f.ok(c.WriteFile(ctx, "/in/new", data))
	f.ok(c.Rename(ctx, "/in/new", "/in/file"))
	f.ok(c.Symlink(ctx, "/inner", "/in/link"))
	f.ok(failure(c.ReadFile(ctx, "/in/file")))
	f.ok(failure(reader.ReadFile(ctx, "/inner")))

	for what, err := range map[string]error{
		"read outside":     failure(c.ReadFile(ctx, "/inner")),
		"read an ancestor": failure(f.client(belowFile).ReadFile(ctx, "/inner")),
		"follow a link":    failure(c.Resolve(ctx, "/in/link")),
		"rename inward":    c.Rename(ctx, "/inner", "/in/x"),
		"rename outward":   c.Rename(ctx, "/in/file", "/x"),
		"claim a scope":    failure(c.As(dfs.Identity{User: "root", Scope: dfs.Scope{Path: "/"}}).Stat(ctx, "/inner")),
		"write":            reader.WriteFile(ctx, "/in/file", data),
		"remove":           reader.Remove(ctx, "/in/file", client.RemoveOptions{}),
	} {
		f.fails(what, dfs.PermissionDenied, err)
	}

	f.borrowFromScope(limited, readOnly)
	f.tryEverythingOutside(limited)
	f.mustRun("auth", "revoke", "admin/root")
	f.fails("use a token of a revoked admin", dfs.Unauthenticated, failure(f.mastersOf(f.adminHost).WhoAmI(ctx, token)))
}

// borrowFromScope has h use the block token, inode ID and session of the same user's other scope.
func (f *fixture) borrowFromScope(h, other host.Host) {
	master := f.dial(h, f.masters[0])
	worker := pb.NewDataClient(f.dial(h, f.worker))
	try := func(op *pb.Operation) error { return failure(f.execute(master, &pb.OperationBatch{}, op)) }
	ref := refOf(f.status(f.client(other), "/inner"))
	f.fails("borrow a block token", dfs.Unauthenticated, f.read(worker, ref))
	f.fails("renew it", dfs.Stale,
		try(&pb.Operation{Kind: &pb.Operation_RenewTokens{RenewTokens: &pb.RenewTokens{Reads: []*pb.FileRef{ref}}}}))

	f.ok(f.root.Mkdir(f.ctx, "/out"))
	byID := &pb.GetStatus{Path: "/in", Inode: uint64(f.status(f.root, "/out").ID)}
	f.fails("stat an inode", dfs.NotFound, try(&pb.Operation{Kind: &pb.Operation_GetStatus{GetStatus: byID}}))

	opened, err := f.execute(f.dial(other, f.masters[0]), &pb.OperationBatch{},
		&pb.Operation{Kind: &pb.Operation_OpenSession{OpenSession: &pb.OpenSession{Nonce: 1}}})
	f.ok(err)
	f.fails("borrow a session", dfs.PermissionDenied, failure(f.execute(master,
		&pb.OperationBatch{Session: opened.Session},
		&pb.Operation{Kind: &pb.Operation_KeepAlive{KeepAlive: &pb.KeepAlive{}}})))
}

// tryEverythingOutside checks that h is refused all operations on /inner, and all RPCs that are not
// for files. That includes those that are added later.
func (f *fixture) tryEverythingOutside(h host.Host) {
	master := f.dial(h, f.masters[0])
	pathless := strings.Fields("open_session keep_alive close_session list_workers note_access list_quotas " +
		"renew_tokens route_read route_write abandon_file locate_files")

	f.mustRun("fs", "chmod", "777", "/out")
	f.mustRun("snapshot", "create", "/out", "v1", "--mode", "444")
	id := f.status(f.root, "/out/.snapshot/v1").Snapshot.ID
	outside := &pb.SnapshotFiles{Directory: "/out", Name: "v1", Id: id}

	kinds := new(pb.Operation).ProtoReflect().Descriptor().Oneofs().ByName("kind").Fields()
	for i := range kinds.Len() {
		op := &pb.Operation{}
		m := op.ProtoReflect().Mutable(kinds.Get(i)).Message()
		if path := m.Descriptor().Fields().ByName("path"); path != nil {
			m.Set(path, protoreflect.ValueOfString("/inner"))
		}
		if in := m.Descriptor().Fields().ByName("in"); in != nil {
			m.Set(in, protoreflect.ValueOfMessage(outside.ProtoReflect()))
		}

		if name := string(kinds.Get(i).Name()); !slices.Contains(pathless, name) {
			f.fails(name, dfs.PermissionDenied, failure(f.execute(master, &pb.OperationBatch{}, op)))
		}
	}

	for method := range allMethods {
		forFiles := slices.Contains([]string{"Metadata", "Callbacks", "Data", "DatasetSnapshots"},
			string(method.Parent().Name()))
		if !forFiles && method.Name() != "WhoAmI" {
			f.fails(string(method.FullName()), dfs.PermissionDenied, f.send(master, method, raw(nil)))
		}
	}
}

// TestACLCommands grants and withdraws access to a tree with setfacl.
func TestACLCommands(t *testing.T) {
	f := startTLS(t)
	ann := f.client(f.hostOf("user/ann"))
	f.ok(f.root.Mkdir(f.ctx, "/tree", client.WithMode(0o700)))
	for _, path := range []string{"/tree/old", "/outside"} {
		f.ok(f.root.WriteFile(f.ctx, path, []byte("data"), client.WithMode(0o600)))
	}
	f.ok(f.root.Symlink(f.ctx, "/outside", "/tree/link"))

	f.mustRun("fs", "setfacl", "-R", "--modify", "u:ann:rX,d:u:ann:rX", "/tree")
	f.ok(f.root.WriteFile(f.ctx, "/tree/new", []byte("data"), client.WithMode(0o640)))
	f.ok(failure(ann.ReadFile(f.ctx, "/tree/old")))
	f.ok(failure(ann.ReadFile(f.ctx, "/tree/new")))
	f.fails("read the target of a link", dfs.PermissionDenied, failure(ann.ReadFile(f.ctx, "/outside")))

	out := f.mustRun("fs", "getfacl", "-R", "/tree")
	for _, want := range []string{"default:user:ann:r-x\n", "user:ann:r--\n", "user:ann:r-x\t#effective:r--\n"} {
		if !strings.Contains(out, want) {
			t.Errorf("want %q in:\n%s", want, out)
		}
	}

	f.mustRun("fs", "setfacl", "-x", "u:ann", "/tree/old")
	f.fails("read after -x", dfs.PermissionDenied, failure(ann.ReadFile(f.ctx, "/tree/old")))
	f.mustRun("fs", "setfacl", "-R", "-b", "/tree")
	if out := f.mustRun("fs", "getfacl", "-R", "--json", "/tree"); strings.Contains(out, ":ann:") {
		t.Errorf("after -b:\n%s", out)
	}
}

// TestOwnDirectories checks that the state of 'forebay up' is refused as a store.
func TestOwnDirectories(t *testing.T) {
	f := startUp(t)
	for _, dir := range []string{"", "m1/journal", "m1/journal/snapshots", "m1/metadata", "w1", "w1/ssd", "audit"} {
		out, err := f.run("fs", "mount", "/own", "file://"+filepath.Join(f.dir, dir))
		if err == nil || !strings.Contains(out, "own state") {
			t.Errorf("mount %q: %v: %s", dir, err, out)
		}
	}

	f.mustRun("fs", "mount", "/parent", filepath.Join(f.dir, "m1"))
	if out := f.mustRun("fs", "ls", "-R", "/parent"); out != "" {
		t.Errorf("the parent shows:\n%s", out)
	}
}

// TestSecretOptions checks that only a secret on the command line causes a warning.
func TestSecretOptions(t *testing.T) {
	f := newFixture(t)
	f.cli = []string{testenv.Forebay(t)}
	good, bad := filepath.Join(f.dir, "good"), filepath.Join(f.dir, "bad")
	f.ok(os.WriteFile(good, []byte("# comment\r\n\nsecret_key = HIDDEN\r\n"), 0o600))
	f.ok(os.WriteFile(bad, []byte("\nHIDDEN\n"), 0o600))

	for option, want := range map[string]string{
		"secret_key=HIDDEN": "warning", "@" + good: "secret_key", "@" + bad: "line 2",
	} {
		out, _ := f.run("ufs", "test", f.dir, "-O", option) // A directory refuses the option by its name.
		warns := strings.Contains(out, "warning")
		if !strings.Contains(out, want) || strings.Contains(out, "HIDDEN") || warns != (want == "warning") {
			t.Errorf("-O %s: %s", option, out)
		}
	}
}
