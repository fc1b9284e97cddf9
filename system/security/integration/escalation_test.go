//go:build e2e

package integration_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/security/pki"
	"github.com/forebay/forebay/system/testenv"
)

// TestClaimedObjects has a user claim a private object of another program, and write to a path that
// the user's file has left.
func TestClaimedObjects(t *testing.T) {
	f := startTLS(t)
	h, _ := f.attacker()
	mallory := f.client(h)
	master := f.dial(h, f.masters[0])
	worker := pb.NewDataClient(f.dial(h, f.worker))
	f.ok(f.root.Mkdir(f.ctx, "/tmp", client.WithMode(0o777)))
	opened, err := f.execute(master, &pb.OperationBatch{},
		&pb.Operation{Kind: &pb.Operation_OpenSession{OpenSession: &pb.OpenSession{Nonce: 1}}})
	f.ok(err)

	sequence := uint64(0)
	mutate := func(op *pb.Operation) (*pb.Result, error) {
		sequence++
		op.Sequence = sequence
		return f.execute(master, &pb.OperationBatch{Session: opened.Session}, op)
	}

	created, err := mutate(&pb.Operation{
		Kind: &pb.Operation_CreateFile{CreateFile: &pb.CreateFile{Path: "/tmp/theirs"}},
	})
	f.ok(err)
	f.ok(os.WriteFile(filepath.Join(f.dir, "under/tmp/theirs"), []byte("secret"), 0o600))

	for _, path := range []string{"/tmp/theirs", "/elsewhere"} {
		for _, claim := range []*pb.PreparedWrite{nil, {Worker: "any", Id: 1, Fingerprint: "guessed"}} {
			if _, err := mutate(&pb.Operation{Kind: &pb.Operation_CompleteFile{CompleteFile: &pb.CompleteFile{
				Inode: created.Status.Id, Version: created.Status.Version, Length: 6, Path: path, Prepared: claim,
			}}}); err == nil {
				t.Errorf("completed with the path %s and the claim %v", path, claim)
			}
		}
	}

	f.ok(f.root.WriteFile(f.ctx, "/tmp/private", []byte("secret"), client.WithMode(0o600)))
	renamed, err := mutate(&pb.Operation{Kind: &pb.Operation_Rename{Rename: &pb.Rename{
		Source: "/tmp/private", Target: "/tmp/p",
	}}})
	f.ok(err)
	if renamed.Status.GetFingerprint()+f.status(mallory, "/tmp/p").Fingerprint != "" {
		t.Error("a user sees the fingerprint of a private file")
	}

	w, err := mallory.Create(f.ctx, "/tmp/old")
	f.ok(err)
	f.ok(mallory.Rename(f.ctx, "/tmp/old", "/tmp/new"))
	s := w.Status()
	header := &pb.WriteHeader{File: refOf(s), ToUfs: true}
	f.ok(f.root.WriteFile(f.ctx, "/tmp/old", []byte("root's"), client.WithMode(0o600)))
	f.ok(f.write(worker, header, nil)) // The token names the old path, but gives no power over it.
	if got, err := os.ReadFile(filepath.Join(f.dir, "under/tmp/old")); string(got) != "root's" {
		t.Errorf("the old path has %q (%v)", got, err)
	}

	f.ok(failure(w.Write([]byte("data"))))
	f.ok(w.Close())
}

// TestGatewayAgainstServerFiles checks that neither a gateway nor a link can expose a server's
// files.
func TestGatewayAgainstServerFiles(t *testing.T) {
	f := startTLS(t)
	gateway := admin.For(f.client(f.hostOf("gateway/g")))
	dir := filepath.Join(f.dir, "ca")
	for _, option := range []string{"follow_symlinks", "server_auth", "access_key_file", "secret_key_env"} {
		f.refused("use "+option, "mount", func() error {
			return gateway.Mount(f.ctx,
				admin.Mount{Path: "/m", URI: dir, ReadOnly: true, Options: map[string]string{option: "true"}})
		})
	}

	if out, err := f.run("fs", "mount", "/m", dir, "--read-only", "-O", "follow_symlinks=true"); err == nil ||
		!strings.Contains(out, "allow-list") {
		t.Errorf("%v: %s", err, out)
	}
}

// TestRevocationReachesProxies checks that a revoked user's jobs and shared mounts are refused, and
// that an admin cannot lock the masters out.
func TestRevocationReachesProxies(t *testing.T) {
	f := startTLS(t)
	asBob := f.client(f.hostOf("worker/jobs")).As(dfs.Identity{User: "bob"})
	f.status(asBob, "/")
	f.mustRun("auth", "revoke", "user/bob")
	f.refused("act for a revoked user", "execute batch", func() error { return failure(asBob.Stat(f.ctx, "/")) })
	for _, name := range []string{"master/m1", filepath.Join(f.dir, "certs/master/m1/tls.crt"), "admin/test"} {
		if out, err := f.run("auth", "revoke", name); err == nil {
			t.Errorf("revoke %s: %s", name, out)
		}
	}
}

// TestRemovedCA checks that open connections end when their CA is no longer trusted.
func TestRemovedCA(t *testing.T) {
	f := startTLS(t)
	f.status(f.root, "/")
	next, err := pki.Init(t.TempDir(), f.cluster.CA().Cluster)
	f.ok(err)
	f.ok(failure(next.Issue(filepath.Join(f.dir, "certs/master/m1"),
		pki.Request{Principal: "master/m1", Expires: time.Now().Add(time.Hour)})))
	testenv.UntilWithin(f, time.Minute, "the master refuses", func() bool {
		return dfs.IsKind(failure(f.root.Stat(f.ctx, "/")), dfs.Unauthenticated)
	})
}

// TestNewSecretsKey checks that a leader encrypts existing secrets with a new key, so that the old
// one can be removed.
func TestNewSecretsKey(t *testing.T) {
	f := startTLS(t)
	token := strings.TrimSpace(f.mustRun("auth", "token", "create", "alice"))
	file := filepath.Join(f.dir, "certs/master/m1", pki.SecretsKeyFile)
	master := f.cluster.Nodes("master")[0]
	old, err := os.ReadFile(file)
	f.ok(err)

	key := strings.Repeat("A", 43) + "=\n"
	testenv.UntilWithin(f, time.Minute, "the token works with only the new key", func() bool {
		for _, keys := range []string{key + string(old), key} {
			f.ok(os.WriteFile(file, []byte(keys), 0o600))
			master.Stop()
			f.ok(master.Start())
			f.ok(f.cluster.Ready(f.ctx))
		}
		return failure(f.mastersOf(f.adminHost).WhoAmI(f.ctx, token)) == nil
	})
}
