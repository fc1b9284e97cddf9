//go:build e2e

package integration_test

import (
	"bytes"
	"crypto/tls"
	"errors"
	"hash/crc32"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	protobuf "google.golang.org/protobuf/proto"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/gateway/auth"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/security"
	"github.com/forebay/forebay/system/security/pki"
	"github.com/forebay/forebay/system/security/transport"
	"github.com/forebay/forebay/system/testenv"
)

func refOf(s *dfs.FileStatus) *pb.FileRef {
	return &pb.FileRef{
		Inode: uint64(s.ID), Version: s.Version, Length: s.Length, BlockSize: s.BlockSize, MountId: uint64(s.MountID),
		UfsPath: s.UfsPath, Fingerprint: s.Fingerprint, Persisted: s.Persist == dfs.Persisted, Token: []byte(s.Token),
	}
}

func changed[M protobuf.Message](m M, change func(M)) M {
	m = protobuf.CloneOf(m)
	change(m)
	return m
}

func (f *fixture) read(worker pb.DataClient, ref *pb.FileRef) error {
	stream, err := worker.Read(f.ctx, &pb.ReadRequest{File: ref, Length: 1})
	if err == nil {
		_, err = stream.Recv()
	}
	return err
}

// write sends a write of one byte, or of source if that is not nil.
func (f *fixture) write(worker pb.DataClient, header *pb.WriteHeader, source *pb.SourceRange) error {
	stream, err := worker.Write(f.ctx)
	if err != nil {
		return err
	}

	chunk := &pb.WriteRequest{Source: source, Last: true}
	if source == nil {
		chunk.Data = []byte("x")
		chunk.Cache = true
		chunk.Crc32C = crc32.Checksum(chunk.Data, crc32.MakeTable(crc32.Castagnoli))
	}

	_, _ = stream.Send(&pb.WriteRequest{Header: header}), stream.Send(chunk) // CloseAndRecv returns the error.
	_, err = stream.CloseAndRecv()
	return err
}

// execute sends one operation without a client's checks and retries.
func (f *fixture) execute(master host.Conn, b *pb.OperationBatch, op *pb.Operation) (*pb.Result, error) {
	b.TimeoutNs, b.Operations = int64(time.Minute), []*pb.Operation{op}
	response, err := pb.NewMetadataClient(master).Execute(f.ctx, b)
	if err != nil {
		return nil, rpc.FromStatus(err)
	} else if response.Error != nil {
		return nil, rpc.ErrorFromProto(response.Error)
	}
	return response.Results[0], rpc.ErrorFromProto(response.Results[0].Error)
}

func failure[T any](_ T, err error) error { return err }

// TestUserAgainstMasters has an ordinary user try to become an admin, a worker and a master.
func TestUserAgainstMasters(t *testing.T) {
	onBoth(t, func(f *fixture) {
		h, _ := f.attacker()
		mallory := f.client(h)
		master := f.dial(h, f.masters[0])
		masters := f.mastersOf(h)
		ctx := f.ctx
		f.ok(f.root.WriteFile(ctx, "/secret", []byte("secret"), client.WithMode(0o600)))
		asRoot := mallory.As(dfs.Identity{User: "root"})
		etc := admin.Mount{Path: "/etc", URI: "/etc"}

		f.refused("read as root", "execute batch", func() error { return failure(asRoot.ReadFile(ctx, "/secret")) })
		f.refused("mount /etc as root", "execute batch", func() error { return admin.For(asRoot).Mount(ctx, etc) })
		f.refused("mount /etc", "mount", func() error { return admin.For(mallory).Mount(ctx, etc) })

		for _, claim := range []dfs.Identity{{Groups: []string{"root"}}, {Gateway: "root"}} {
			f.ok(f.root.SetAttr(ctx, "/secret", client.Attributes{Mode: new(uint32(0o660))}))
			if s := f.status(mallory.As(claim), "/secret"); !s.Unreadable || s.Token != "" {
				f.Errorf("claiming %+v made the file readable", claim)
			}
		}

		f.refused("submit a job as root", "Jobs/Submit", func() error {
			return failure(pb.NewJobsClient(master).Submit(ctx, &pb.SubmitJobRequest{
				Identity: &pb.Identity{User: "root"}, Spec: &pb.JobSpec{Kind: "remove", Paths: []string{"/secret"}},
			}))
		})

		f.refused("get the secrets of mounts", "Blocks/Mounts", func() error {
			return failure(pb.NewBlocksClient(master).Mounts(ctx, &pb.MountsRequest{}))
		})

		f.refused("take a backup", "Admin/Backup", func() error {
			stream, err := pb.NewAdminClient(master).Backup(ctx, &pb.BackupRequest{})
			f.ok(err)
			return failure(stream.Recv())
		})

		f.refused("add a master", "Admin/ChangeMembership", func() error {
			return failure(masters.AddMember(ctx, "evil", "127.0.0.1:1"))
		})

		f.refused("register a worker", "Blocks/Register", func() error {
			stream, err := pb.NewBlocksClient(master).Register(ctx)
			f.ok(err)
			_ = stream.Send(&pb.RegisterRequest{Worker: &pb.WorkerInfo{Id: "evil", Address: "127.0.0.1:1"}, Last: true})
			return failure(stream.Recv())
		})

		f.refused("create a token", "create_credential", func() error {
			return failure(auth.NewStore(mallory).Create(ctx, auth.Credential{Kind: auth.Token, User: "root"}))
		})
		opened, err := f.execute(f.dial(f.adminHost, f.masters[0]), &pb.OperationBatch{},
			&pb.Operation{Kind: &pb.Operation_OpenSession{OpenSession: &pb.OpenSession{Nonce: 1}}})
		f.ok(err)
		f.refused("use the session of another", "execute batch", func() error {
			return failure(f.execute(master, &pb.OperationBatch{Session: opened.Session},
				&pb.Operation{Kind: &pb.Operation_KeepAlive{KeepAlive: &pb.KeepAlive{}}}))
		})

		before, err := f.mastersOf(f.adminHost).Membership(ctx)
		f.ok(err)
		f.refused("send a Raft message", "Raft", f.attackRaft)
		if after, err := f.mastersOf(f.adminHost).Membership(ctx); err != nil || after.Term != before.Term {
			f.Errorf("after the Raft message, the membership is %+v (%v), and was %+v", after, err, before)
		}
		f.ok(f.root.Mkdir(ctx, "/still-works"))
		testenv.UntilWithin(f, time.Minute, "the mutation is audited", func() bool {
			return f.auditCount(security.Mutation, "make_directory") == 1
		})
	})
}

// attackRaft sends a greeting and an AppendEntries request with the highest term to the journal's
// port. It returns PermissionDenied if the master closes the connection without a response.
func (f *fixture) attackRaft() error {
	var conn net.Conn
	var err error
	if f.cluster == nil {
		conn, err = dialAsAttacker(f.ctx, f.journal)
	} else {
		dir, _ := f.cluster.Certs("user/mallory")
		pair, failed := tls.LoadX509KeyPair(filepath.Join(dir, pki.CertFile), filepath.Join(dir, pki.KeyFile))
		f.ok(failed)
		conn, err = tls.Dial("tcp", f.journal,
			&tls.Config{Certificates: []tls.Certificate{pair}, InsecureSkipVerify: true})
	}

	f.ok(err)
	defer conn.Close()

	const hello, appendEntries = "FBJ1\x00\x02{}", "\x00\x81\xa4Term\xcf\xff\xff\xff\xff\xff\xff\xff\xff"
	_, err = conn.Write([]byte(hello + appendEntries))
	f.ok(err)
	if n, _ := conn.Read(make([]byte, 1)); n > 0 {
		return errors.New("the master responded")
	}
	return dfs.Errorf(dfs.PermissionDenied, "", "", "no response")
}

// TestUserAgainstWorkers has an ordinary user send requests without block tokens, and with tokens
// for something else.
func TestUserAgainstWorkers(t *testing.T) {
	onBoth(t, func(f *fixture) {
		h, _ := f.attacker()
		mallory := f.client(h)
		worker := pb.NewDataClient(f.dial(h, f.worker))
		ctx := f.ctx
		f.ok(f.root.WriteFile(ctx, "/secret", []byte("secret"), client.WithMode(0o600)))
		f.ok(f.root.WriteFile(ctx, "/public", []byte("public"), client.WithMode(0o644)))
		f.ok(f.root.Mkdir(ctx, "/tmp", client.WithMode(0o1777)))
		secret, public := refOf(f.status(mallory, "/secret")), refOf(f.status(mallory, "/public"))
		f.ok(f.read(worker, public))

		for what, ref := range map[string]*pb.FileRef{
			"without a token":         secret,
			"with another file's":     changed(secret, func(r *pb.FileRef) { r.Token = public.Token }),
			"with an admin's token":   refOf(f.status(f.root, "/secret")),
			"with a token for a path": changed(public, func(r *pb.FileRef) { r.UfsPath, r.Fingerprint = "secret", "" }),
		} {
			f.refused("read "+what, "Data/Read", func() error { return f.read(worker, ref) })
			f.refused("open a cache file "+what, "Data/OpenLocal", func() error {
				return failure(worker.OpenLocal(ctx, &pb.OpenLocalRequest{File: ref}))
			})
			_, err := f.execute(f.dial(h, f.masters[0]), &pb.OperationBatch{}, &pb.Operation{
				Kind: &pb.Operation_RenewTokens{RenewTokens: &pb.RenewTokens{Reads: []*pb.FileRef{ref}}},
			})
			if !security.IsDenial(err) && !dfs.IsKind(err, dfs.Stale) {
				f.Errorf("renew %s: %v", what, err)
			}
		}

		f.refused("list a store", "Data/ListUnderStore", func() error {
			return failure(worker.ListUnderStore(ctx,
				&pb.ListUnderStoreRequest{MountId: public.MountId, Children: true}))
		})

		w, err := mallory.Create(ctx, "/tmp/own")
		f.ok(err)
		s := w.Status()
		own := &pb.WriteHeader{File: refOf(s), ToUfs: true}
		for what, header := range map[string]*pb.WriteHeader{
			"an object with a read token": {File: public, ToUfs: true},
			"the cache with a read token": {File: public},
			"another path":                changed(own, func(h *pb.WriteHeader) { h.File.UfsPath = "public" }),
		} {
			f.refused("write "+what, "Data/Write", func() error { return f.write(worker, header, nil) })
		}

		f.refused("commit a write", "Data/Commit", func() error {
			return failure(worker.Commit(ctx, &pb.CommitRequest{File: own.File}))
		})
		f.refused("free files", "Data/FreeFiles", func() error {
			return failure(worker.FreeFiles(ctx, &pb.FreeFilesRequest{}))
		})
		f.refused("ask what is cached", "Data/FindBlocks", func() error {
			return failure(worker.FindBlocks(ctx, &pb.FindBlocksRequest{}))
		})
		f.refused("copy from a secret file", "Data/Write", func() error {
			return f.write(worker, own, &pb.SourceRange{File: secret, Length: secret.Length})
		})
		f.ok(failure(w.Write([]byte("own"))))
		f.ok(w.Close())
		_, err = f.execute(f.dial(h, f.masters[0]), &pb.OperationBatch{},
			&pb.Operation{Kind: &pb.Operation_RenewTokens{RenewTokens: &pb.RenewTokens{Write: own}}})
		if !dfs.IsKind(err, dfs.Stale) {
			f.Errorf("renew the token of a finished write: %v", err)
		}

		if got, err := os.ReadFile(filepath.Join(f.dir, "under", "public")); string(got) != "public" {
			f.Errorf("the store has %q (%v)", got, err)
		}
	})
}

// TestFakeWorker checks that a client sends nothing to a user who listens at a worker's address.
func TestFakeWorker(t *testing.T) {
	onBoth(t, func(f *fixture) {
		h, _ := f.attacker()
		if f.cluster == nil {
			runtime.LockOSThread()
			_ = syscall.Setfsuid(attackerUID)
		}

		server, err := h.Listen("127.0.0.1:0")
		if f.cluster == nil {
			_ = syscall.Setfsuid(0)
			runtime.UnlockOSThread()
		}

		f.ok(err)
		pb.RegisterDataServer(server, pb.UnimplementedDataServer{})
		server.Serve()
		defer server.Stop(f.ctx)

		f.status(f.root, "/")
		err = rpc.FromStatus(f.write(pb.NewDataClient(f.dial(f.adminHost, server.Addr())), &pb.WriteHeader{}, nil))
		if !dfs.IsKind(err, dfs.Unavailable) || !strings.Contains(err.Error(), "not trusted") {
			f.Errorf("write to a fake worker: %v", err)
		}
	})
}

// TestInvalidCredentials checks that masters and workers refuse expired, foreign and missing
// credentials.
func TestInvalidCredentials(t *testing.T) {
	f := startTLS(t)
	f.ok(f.root.WriteFile(f.ctx, "/public", []byte("public"), client.WithMode(0o644)))
	public := refOf(f.status(f.root, "/public"))

	// issue returns a host with a certificate from ca, which trusts the cluster's servers.
	issue := func(ca *pki.CA, expires time.Duration) host.Host {
		dir := f.TempDir()
		f.ok(failure(ca.Issue(dir, pki.Request{Principal: "admin/test", Expires: time.Now().Add(expires)})))
		f.ok(os.Rename(filepath.Join(f.caOnly(), pki.CAFile), filepath.Join(dir, pki.CAFile)))
		return f.hostWith(transport.Config{Dir: dir, Cluster: f.cluster.CA().Cluster})
	}

	otherCA, err := pki.Init(f.TempDir(), f.cluster.CA().Cluster)
	f.ok(err)
	otherCluster := *f.cluster.CA() // An outside CA may serve several clusters.
	otherCluster.Cluster = "other"
	expired, err := auth.NewStore(f.root).Create(f.ctx,
		auth.Credential{Kind: auth.Token, User: "root", Expires: time.Now().Add(-time.Second)})
	f.ok(err)
	withToken := func(token string) host.Host { return f.hostWith(transport.Config{Dir: f.caOnly(), Token: token}) }

	f.ok(f.read(pb.NewDataClient(f.dial(issue(f.cluster.CA(), time.Hour), f.worker)), public))
	for what, h := range map[string]host.Host{
		"an expired certificate":           issue(f.cluster.CA(), -time.Minute),
		"a certificate of another CA":      issue(otherCA, time.Hour),
		"a certificate of another cluster": issue(&otherCluster, time.Hour),
		"no certificate":                   withToken(""),
		"no TLS":                           host.NewReal(),
		"an expired token":                 withToken(expired.Secret),
		"a guessed token":                  withToken(expired.ID + ".guess"),
		"a JWT without an issuer":          withToken("a.b.c"),
	} {
		f.refused("stat with "+what, "Metadata/", func() error { return failure(f.client(h).Stat(f.ctx, "/")) })
		f.refused("read with "+what, "Data/Read", func() error {
			return f.read(pb.NewDataClient(f.dial(h, f.worker)), public)
		})
	}
}

// TestRevocation checks that a revocation reaches open connections and open files within a minute.
func TestRevocation(t *testing.T) {
	f := startTLS(t)
	f.ok(f.root.WriteFile(f.ctx, "/public", []byte("public"), client.WithMode(0o644)))

	token := strings.TrimSpace(f.mustRun("auth", "token", "create", "carol"))
	for _, c := range []struct {
		h      host.Host
		revoke []string
	}{
		{f.hostOf("user/alice"), []string{"revoke", filepath.Join(f.dir, "certs/user/alice/tls.crt")}},
		{f.hostOf("user/bob"), []string{"revoke", "user/bob"}},
		{f.hostWith(transport.Config{Dir: f.caOnly(), Token: token}), []string{"token", "revoke", token}},
	} {
		user := f.client(c.h)
		worker := pb.NewDataClient(f.dial(c.h, f.worker))
		ref := refOf(f.status(user, "/public"))
		f.ok(f.read(worker, ref))
		f.mustRun(append([]string{"auth"}, c.revoke...)...)
		testenv.UntilWithin(f, time.Minute, "the master refuses", func() bool {
			return failure(user.Stat(f.ctx, "/public")) != nil
		})
		testenv.UntilWithin(f, time.Minute, "the worker refuses", func() bool { return f.read(worker, ref) != nil })
		f.refused("stat after "+c.revoke[1], "Metadata/", func() error { return failure(user.Stat(f.ctx, "/public")) })
		f.refused("read after "+c.revoke[1], "Data/Read", func() error { return f.read(worker, ref) })
	}

	f.mustRun("auth", "revoke", "--undo", "user/bob")
	f.ok(failure(f.client(f.hostOf("user/bob")).ReadFile(f.ctx, "/public")))
}

// TestOpenFilesRenewTokens checks that a user's open files work after their tokens have become
// invalid, unless the user has lost permission.
func TestOpenFilesRenewTokens(t *testing.T) {
	f := startTLS(t)
	ctx := f.ctx
	data := bytes.Repeat([]byte("0123456789abcdef"), 1<<18)
	f.ok(f.root.Mkdir(ctx, "/tmp", client.WithMode(0o1777)))

	alice := f.client(f.hostOf("user/alice"))
	open := func(path string) *client.File {
		f.ok(f.root.WriteFile(ctx, path, data, client.WithMode(0o644)))
		file, err := alice.Open(ctx, path)
		f.ok(err)
		return file
	}

	kept, lost := open("/kept"), open("/lost")
	w, err := alice.Create(ctx, "/tmp/new")
	f.ok(err)
	f.ok(f.root.SetAttr(ctx, "/lost", client.Attributes{Mode: new(uint32(0o600))}))
	f.mustRun("auth", "rotate", "--drop-old")
	worker := pb.NewDataClient(f.dial(f.hostOf("user/alice"), f.worker))
	testenv.UntilWithin(f, time.Minute, "the worker refuses the old token", func() bool {
		return f.read(worker, refOf(kept.Status())) != nil
	})

	if got, err := io.ReadAll(kept); !bytes.Equal(got, data) {
		f.Errorf("read %d bytes: %v", len(got), err)
	}
	if _, err := io.ReadAll(lost); !dfs.IsKind(err, dfs.PermissionDenied) {
		f.Errorf("read without permission: %v", err)
	}
	f.ok(failure(w.Write(data)))
	f.ok(w.Close())
}

// TestSafeDefaults checks what servers refuse to do without being told.
func TestSafeDefaults(t *testing.T) {
	f := startTLS(t, "AWS_ACCESS_KEY_ID=server", "AWS_SECRET_ACCESS_KEY=server", "FOREBAY_SECURITY_MOUNTS=")
	for _, args := range []string{
		"master --set master.address=0.0.0.0:0",
		"master --set master.journal.address=:1 --set master.journal.advertise=m:1",
		"worker --set worker.address=:0", "gateway --set gateway.s3.address=:0 --set gateway.rest.address=",
	} {
		cmd := exec.CommandContext(f.ctx, testenv.Forebay(t), strings.Fields(args)...)
		cmd.Dir = t.TempDir()
		if out, err := cmd.CombinedOutput(); err == nil || !strings.Contains(string(out), "--insecure") {
			t.Errorf("forebay %s: %v\n%s", args, err, out)
		}
	}

	f.ok(os.Symlink("/etc", filepath.Join(f.dir, "under", "link")))
	for args, want := range map[string]string{
		"/etc":                    "allow-list",
		f.dir + "/under/link":     "allow-list",
		f.dir + "/under/../certs": "allow-list",
		"s3://b --option endpoint=http://169.254.169.254 --option anonymous=true": "allow-list",
		"s3://bucket": "server_auth",
	} {
		if out, err := f.run(strings.Fields("fs mount /m " + args)...); err == nil || !strings.Contains(out, want) {
			t.Errorf("mount %s: %v\n%s", args, err, out)
		}
	}
}
