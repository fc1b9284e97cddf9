package security

import (
	"bytes"
	"crypto/hmac"
	"encoding/binary"
	"slices"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// A request for a part of a dataset snapshot carries two statements, made with the same key:
//
//	snapshot token | membership proof
//
// The snapshot token is a master's statement that one principal may read one snapshot. It has the
// form and the lifetime of a block token.
//
// The membership proof states that a file or a manifest chunk belongs to that snapshot. The master
// issues the proof of the root chunk. A worker that serves a chunk, and has checked it against its
// digest, issues the proofs of the chunk's records. So any worker can verify a file without having
// the manifest. A proof names no principal, never expires, and permits nothing by itself.

// ProofBytes is the size of a membership proof.
const ProofBytes = macBytes

// Snapshot returns the value of SnapshotGrant.token.
func (s Signer) Snapshot(source *proto.SnapshotSource) []byte {
	if s.keys == nil {
		return nil
	}

	key := s.keys.keys[0]
	token := key.snapshotToken(s.holder, source.GetId(), s.readExpiry())
	return Prover{key}.AppendChunk(token, source, source.GetRoot())
}

// ProvesFile reports whether a worker would accept the token of f, which names a snapshot.
func (s Signer) ProvesFile(f *proto.FileRef) bool {
	return s.keys == nil || s.keys.checkMember(s.holder, time.Unix(s.now, 0), f) == nil
}

// ProvesChunk is like ProvesFile for a manifest chunk.
func (s Signer) ProvesChunk(source *proto.SnapshotSource, chunk *proto.ManifestRef, token []byte) bool {
	request := &proto.ReadManifestRequest{Source: source, Chunk: chunk, Token: token}
	return s.keys == nil || s.keys.checkChunk(s.holder, time.Unix(s.now, 0), request) == nil
}

func (k *blockKey) snapshotToken(p *Principal, id uint64, expiry int64) []byte {
	head := k.head(opSnapshot, expiry)
	m := k.begin(head[:])
	m.text(p.Holder())
	m.number(id)
	return m.end(head[:])
}

// ProofIn returns the membership proof that follows a snapshot token, or nil.
func ProofIn(token []byte) []byte {
	if len(token) != tokenBytes+ProofBytes {
		return nil
	}
	return token[tokenBytes:]
}

// WithProof returns a copy of a snapshot token with another membership proof. It returns nil if
// there is no token.
func WithProof(token, proof []byte) []byte {
	if ProofIn(token) == nil {
		return nil
	}
	return slices.Concat(token[:tokenBytes], proof)
}

// KeyID identifies the key of a token. A proof is valid only with the tokens of its own key.
func KeyID(token []byte) uint32 {
	if !wellFormed(token) {
		return 0
	}
	return binary.BigEndian.Uint32(token)
}

// SameSnapshotToken reports whether a and b differ at most in their proofs.
func SameSnapshotToken(a, b []byte) bool {
	return bytes.Equal(a[:min(len(a), tokenBytes)], b[:min(len(b), tokenBytes)])
}

// Prover issues membership proofs.
type Prover struct{ key *blockKey }

// Prover returns the Prover for a snapshot token, or Unauthenticated if r lacks the token's key.
func (r *Keyring) Prover(token []byte) (Prover, error) {
	key := r.keyOf(token)
	if key == nil || ProofIn(token) == nil {
		return Prover{}, refuseSnapshot("the token is missing or has an unknown key")
	}
	return Prover{key}, nil
}

// AppendFile appends the proof that f belongs to the snapshot that it names.
func (p Prover) AppendFile(dst []byte, f *proto.FileRef) []byte {
	head := p.key.head(opFileProof, 0)
	m := p.key.begin(head[:])
	m.number(f.Snapshot.Id)
	m.text(f.Snapshot.ObjectVersion)
	m.file(f, false)
	return m.end(dst)
}

// AppendChunk appends the proof that a chunk belongs to the manifest of source. The proof also
// covers source, from which a worker derives the locations of the chunk's files.
func (p Prover) AppendChunk(dst []byte, source *proto.SnapshotSource, chunk *proto.ManifestRef) []byte {
	encodedSource, _ := source.MarshalVT() // Neither call can fail.
	encodedChunk, _ := chunk.MarshalVT()

	head := p.key.head(opChunkProof, 0)
	m := p.key.begin(head[:])
	m.text(string(encodedSource))
	m.text(string(encodedChunk))
	return m.end(dst)
}

// manifestRequestOf returns the chunk that a request reads first, or nil if it reads no manifest.
func manifestRequestOf(request any) *proto.ReadManifestRequest {
	switch m := request.(type) {
	case *proto.ReadManifestRequest:
		return m
	case *proto.VerifySnapshotRequest:
		return &proto.ReadManifestRequest{Source: m.Source, Chunk: m.Source.GetRoot(), Token: m.Token}
	case *proto.ResolveRequest:
		source := m.Grant.GetSnapshot().GetSource()
		return &proto.ReadManifestRequest{Source: source, Chunk: source.GetRoot(), Token: m.Grant.GetToken()}
	}
	return nil
}

func (r *Keyring) checkMember(p *Principal, now time.Time, f *proto.FileRef) error {
	prover, err := r.Prover(f.Token)
	if err != nil {
		return err
	}
	if !hmac.Equal(ProofIn(f.Token), prover.AppendFile(nil, f)) {
		return refuseSnapshot("the file does not belong to the dataset snapshot")
	}
	return prover.key.checkSnapshotToken(p, now, f.Snapshot.Id, f.Token)
}

func (r *Keyring) checkChunk(p *Principal, now time.Time, m *proto.ReadManifestRequest) error {
	prover, err := r.Prover(m.Token)
	if err != nil {
		return err
	}
	if !hmac.Equal(ProofIn(m.Token), prover.AppendChunk(nil, m.Source, m.Chunk)) {
		return refuseSnapshot("the manifest chunk does not belong to the dataset snapshot")
	}

	if p.Has(Worker) {
		return nil // A worker that resolves a path passes on its caller's token. It has the keys anyway.
	}
	return prover.key.checkSnapshotToken(p, now, m.Source.GetId(), m.Token)
}

func (k *blockKey) checkSnapshotToken(p *Principal, now time.Time, id uint64, token []byte) error {
	expiry := expiryOf(token)
	if !hmac.Equal(token[:tokenBytes], k.snapshotToken(p, id, expiry.Unix())) {
		return refuseSnapshot("the token was issued for another dataset snapshot or caller")
	}
	if !now.Before(expiry) {
		return refuseSnapshot("the token has expired")
	}
	return nil
}

func refuseSnapshot(problem string) error {
	return dfs.Errorf(dfs.Unauthenticated, "check snapshot token", "", "%s: get a token from the master", problem)
}
