package security

import (
	"testing"
	"time"

	protobuf "google.golang.org/protobuf/proto"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

func TestSnapshotTokenCoversOnlyMembers(t *testing.T) {
	keys := NewKeyring([]*proto.BlockKey{{Id: 1, Secret: []byte("secret")}})
	alice := NewPrincipal(User, "alice")
	now := time.Unix(1e9, 0)
	signer := keys.Signer(alice, now)

	source := &proto.SnapshotSource{Id: 5, Root: &proto.ManifestRef{Digest: []byte("root")}, Imported: true}
	chunk := &proto.ReadManifestRequest{Source: source, Chunk: source.Root, Token: signer.Snapshot(source)}
	prover, _ := keys.Prover(chunk.Token)
	file := &proto.FileRef{Inode: 9, Persisted: true, UfsPath: "f", Snapshot: &proto.SnapshotRef{Id: 5}}
	file.Token = WithProof(chunk.Token, prover.AppendFile(nil, file))
	otherToken := WithProof(signer.Snapshot(&proto.SnapshotSource{Id: 6}), ProofIn(file.Token))

	refused := func(what string, p *Principal, at time.Time, request any) {
		if err := keys.Check(p, at, request); !dfs.IsKind(err, dfs.Unauthenticated) {
			t.Errorf("%T with another %s: got %v", request, what, err)
		}
	}

	grant := &proto.SnapshotGrant{Snapshot: &proto.DatasetSnapshot{Source: source}, Token: chunk.Token}
	for _, request := range []any{chunk, &proto.ReadRequest{File: file}, &proto.ResolveRequest{Grant: grant}} {
		if err := keys.Check(alice, now, request); err != nil {
			t.Fatal(err)
		}
		refused("user", NewPrincipal(User, "bob"), now, request)
		refused("hour", alice, now.Add(ReadTokenLifetime), request)
	}

	for what, change := range map[string]func(*proto.FileRef){
		"inode":          func(f *proto.FileRef) { f.Inode++ },
		"object":         func(f *proto.FileRef) { f.UfsPath = "g" },
		"fingerprint":    func(f *proto.FileRef) { f.Fingerprint = "x" },
		"object version": func(f *proto.FileRef) { f.Snapshot.ObjectVersion = "old" },
		"token":          func(f *proto.FileRef) { f.Token = otherToken },
		"snapshot":       func(f *proto.FileRef) { f.Token, f.Snapshot.Id = otherToken, 6 },
		"kind of token":  func(f *proto.FileRef) { f.Token = signer.Read(f) },
		"kind of file":   func(f *proto.FileRef) { f.Snapshot = nil },
	} {
		f := protobuf.CloneOf(file)
		change(f)
		refused(what, alice, now, &proto.ReadRequest{File: f})
		if signer.RenewRead(f) != nil {
			t.Errorf("a file with another %s gets a block token", what)
		}
	}

	for what, change := range map[string]func(*proto.ReadManifestRequest){
		"chunk":     func(q *proto.ReadManifestRequest) { q.Chunk.Digest = []byte("own") },
		"directory": func(q *proto.ReadManifestRequest) { q.Source.DataDir = "private" },
		"origin":    func(q *proto.ReadManifestRequest) { q.Source.Imported = false },
	} {
		q := protobuf.CloneOf(chunk)
		change(q)
		refused(what, alice, now, q)
	}
	refused("operation", alice, now, &proto.WriteRequest{Header: &proto.WriteHeader{File: file}})
}
