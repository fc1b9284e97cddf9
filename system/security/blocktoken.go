package security

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"hash"
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// A block token is a master's statement that one principal may read or write one file version, as
// in HDFS. It consists of
//
//	key ID (4 bytes) | expiry in Unix seconds (4) | operation (1) | HMAC-SHA256 (16)
//
// The HMAC covers the preceding bytes, the principal, and every field of the request that selects
// data. The request carries those fields anyway, so the token omits them.
const (
	headBytes  = 9
	macBytes   = 16
	tokenBytes = headBytes + macBytes
)

// operation is what a token permits.
type operation byte

const (
	opRead     operation = iota + 1
	opWrite              // cache a version and prepare it for the under store; only the leader can commit it
	opSnapshot           // read the members of a dataset snapshot; see snapshottoken.go
	opFileProof
	opChunkProof
)

// Lifetimes of block tokens. A token must be valid only when a call begins.
const (
	ReadTokenLifetime  = time.Hour
	WriteTokenLifetime = 2 * time.Minute
	// readTokenPeriod is how long the masters issue the same read token, so that they can cache
	// listings.
	readTokenPeriod = 10 * time.Minute
)

// Keyring holds the keys that sign and verify block tokens. It is immutable.
type Keyring struct {
	keys []*blockKey // the first one signs
}

type blockKey struct {
	id   uint32
	macs sync.Pool // of *macState
}

type macState struct {
	hash.Hash
	input []byte
	pool  *sync.Pool
}

// NewKeyring returns a Keyring that signs with the first of keys.
func NewKeyring(keys []*proto.BlockKey) *Keyring {
	r := &Keyring{}
	for _, k := range keys {
		key := &blockKey{id: k.Id}
		key.macs.New = func() any { return &macState{Hash: hmac.New(sha256.New, k.Secret), pool: &key.macs} }
		r.keys = append(r.keys, key)
	}
	return r
}

func wellFormed(token []byte) bool {
	return len(token) == tokenBytes || len(token) == tokenBytes+ProofBytes
}

// keyOf returns the key that token names, or nil.
func (r *Keyring) keyOf(token []byte) *blockKey {
	for _, k := range r.keys {
		if wellFormed(token) && k.id == binary.BigEndian.Uint32(token) {
			return k
		}
	}
	return nil
}

// sign returns the token with the given head. write is nil for a read token.
func (k *blockKey) sign(head []byte, p *Principal, f *proto.FileRef, write *proto.WriteHeader) []byte {
	m := k.begin(head)
	m.text(p.Holder())
	m.file(f, write != nil)
	return m.end(append(make([]byte, 0, tokenBytes), head...))
}

// begin starts a MAC. The operation in head tells the kinds of statement apart.
func (k *blockKey) begin(head []byte) *macState {
	m := k.macs.Get().(*macState)
	m.input = append(m.input[:0], head...)
	return m
}

func (m *macState) number(n uint64) { m.input = binary.AppendUvarint(m.input, n) }

func (m *macState) text(s string) {
	m.number(uint64(len(s)))
	m.input = append(m.input, s...)
}

// file adds the fields of f that select data.
func (m *macState) file(f *proto.FileRef, write bool) {
	m.number(f.GetInode())
	m.number(f.GetVersion())
	m.number(uint64(f.GetBlockSize()))

	if !write {
		m.number(uint64(f.GetLength()))
	}

	if write || f.GetPersisted() { // Otherwise the worker does not use the under store.
		m.number(f.GetMountId())
		m.text(f.GetUfsPath())
	}
	if !write && f.GetPersisted() {
		m.text(f.GetFingerprint())
	}
}

// end appends the MAC to dst, and releases m.
func (m *macState) end(dst []byte) []byte {
	defer m.pool.Put(m)

	m.Reset()
	m.Write(m.input)
	m.input = m.Sum(m.input[:0])
	return append(dst, m.input[:macBytes]...)
}

// head returns the part of a token that precedes its MAC.
func (k *blockKey) head(op operation, expiry int64) (head [headBytes]byte) {
	binary.BigEndian.PutUint32(head[:], k.id)
	binary.BigEndian.PutUint32(head[4:], uint32(expiry))
	head[headBytes-1] = byte(op)
	return head
}

func expiryOf(token []byte) time.Time { return time.Unix(int64(binary.BigEndian.Uint32(token[4:])), 0) }

// verify returns the operation and expiry of f's token, or 0 if it was not issued to p for f.
func (r *Keyring) verify(p *Principal, f *proto.FileRef, write *proto.WriteHeader) (operation, time.Time) {
	token := f.GetToken()
	k := r.keyOf(token)
	if k == nil || f.GetSnapshot() != nil {
		return 0, time.Time{}
	}

	op := operation(token[headBytes-1])
	if (op == opRead) != (write == nil) ||
		!hmac.Equal(token, k.sign(token[:headBytes], p, f, write)) {
		return 0, time.Time{}
	}
	return op, expiryOf(token)
}

// Knows reports whether r has the key of every well-formed token in a request to a worker.
func (r *Keyring) Knows(request any) bool {
	if m := manifestRequestOf(request); m != nil {
		return !wellFormed(m.Token) || r.keyOf(m.Token) != nil
	}

	for _, f := range FileRefs(request) {
		if wellFormed(f.GetToken()) && r.keyOf(f.Token) == nil {
			return false
		}
	}
	return true
}

// Check returns Unauthenticated unless the block tokens in a request to a worker permit p to make
// it at the given time. It returns PermissionDenied for a request of an unknown type.
func (r *Keyring) Check(p *Principal, now time.Time, request any) error {
	switch m := request.(type) {
	case *proto.ProbeRequest, *proto.ListUnderStoreRequest, *proto.GetMissRatioCurveRequest,
		*proto.TraceReadsRequest, *proto.GetDiagnosticsRequest, *proto.CommitRequest,
		*proto.FindBlocksRequest, *proto.FreeFilesRequest, *proto.ReadForPeerRequest, *proto.OfferBlocksRequest,
		*proto.JoinBroadcastRequest, *proto.BeginUploadRequest, *proto.StoreUpload: // These need a trusted role.
		return nil
	case *proto.CheckStoreRequest: // It reveals two bits, and an outage can outlast a token.
		return nil
	case *rpc.WritePage:
		return r.checkWrite(p, now, m.WriteRequest)
	case *proto.WriteRequest:
		return r.checkWrite(p, now, m)
	case *proto.ReadManifestRequest, *proto.ResolveRequest, *proto.VerifySnapshotRequest:
		return r.checkChunk(p, now, manifestRequestOf(m))
	}

	refs := FileRefs(request)
	if refs == nil {
		return dfs.Errorf(dfs.PermissionDenied, "check block token", "", "there is no rule for %T", request)
	}

	for _, f := range refs {
		if _, err := r.check(p, now, f, nil); err != nil {
			return err
		}
	}
	return nil
}

func (r *Keyring) check(p *Principal, now time.Time, f *proto.FileRef, write *proto.WriteHeader) (operation, error) {
	if f.GetSnapshot() != nil && write == nil {
		return opSnapshot, r.checkMember(p, now, f)
	}

	op, expiry := r.verify(p, f, write)
	problem := "has expired"
	if op == 0 {
		problem = "is missing, has an unknown key, or was issued for another file, operation or caller"
	} else if now.Before(expiry) {
		return op, nil
	}
	return 0, dfs.Errorf(dfs.Unauthenticated, "check block token", f.GetUfsPath(),
		"the token for version %d of inode %d %s: get one from the master", f.GetVersion(), f.GetInode(), problem)
}

func (r *Keyring) checkWrite(p *Principal, now time.Time, m *proto.WriteRequest) error {
	const what = "check block token"
	if source := m.GetSource().GetFile(); source != nil {
		if _, err := r.check(p, now, source, nil); err != nil {
			return err
		} else if !source.Persisted {
			return dfs.Errorf(dfs.PermissionDenied, what, source.UfsPath, "the source is not in the under store")
		}
	}

	h := m.Header
	if h == nil {
		return nil
	}

	if h.Completion != nil { // The caller states the lengths of the parts.
		if err := p.Require(Gateway|Admin, "complete an upload of the under store"); err != nil {
			return err
		}
	}

	if op, expiry := r.verify(p, h.File, nil); op == opRead && now.Before(expiry) && !h.ToUfs && p.Has(Worker|Admin) {
		return nil // A job executor is adding a replica.
	}

	_, err := r.check(p, now, h.File, h)
	return err
}

// DropPins clears FileRef.pinned in the request of an ordinary user, because no token covers it. A
// worker reports the files that may be pinned, and the leader then pins those that are.
func DropPins(p *Principal, request any) {
	if p.Has(Master | Worker | Gateway | Admin) {
		return
	}

	for _, f := range FileRefs(request) {
		if f.GetPinned() {
			f.Pinned = false
		}
	}
}

// FileRefs returns the files that a request to a worker names. The elements may be nil. The result
// is nil only if the request is of a type that names no files.
func FileRefs(request any) []*proto.FileRef {
	switch m := request.(type) {
	case *rpc.WritePage:
		return FileRefs(m.WriteRequest)
	case *proto.WriteRequest:
		return []*proto.FileRef{m.GetHeader().GetFile(), m.GetSource().GetFile()}
	case interface{ GetFile() *proto.FileRef }:
		return []*proto.FileRef{m.GetFile()}
	case *proto.ReadFilesRequest:
		return append([]*proto.FileRef{}, m.Files...)
	case *proto.ReportLocalReadsRequest:
		return refsOf(m.Files)
	case *proto.PrefetchRequest:
		return refsOf(m.Ranges)
	case *proto.UpdatePlanRequest:
		return refsOf(m.Blocks)
	}
	return nil
}

func refsOf[T interface{ GetFile() *proto.FileRef }](items []T) []*proto.FileRef {
	refs := make([]*proto.FileRef, len(items))
	for i, item := range items {
		refs[i] = item.GetFile()
	}
	return refs
}

// Signer issues block tokens to one principal at one time. The zero value issues none.
type Signer struct {
	keys   *Keyring
	holder *Principal
	now    int64 // in Unix seconds
}

// Signer returns a Signer for p. r may be nil.
func (r *Keyring) Signer(p *Principal, now time.Time) Signer {
	if r == nil || len(r.keys) == 0 {
		return Signer{}
	}
	return Signer{r, p, now.Unix()}
}

// SignerID is equal for two Signers that issue the same read tokens.
type SignerID struct {
	keys   *Keyring
	holder string
	expiry int64
}

// ID returns the SignerID of s.
func (s Signer) ID() SignerID {
	if s.keys == nil {
		return SignerID{}
	}
	return SignerID{s.keys, s.holder.Holder(), s.readExpiry()}
}

func (s Signer) readExpiry() int64 {
	return s.now - s.now%int64(readTokenPeriod.Seconds()) + int64(ReadTokenLifetime.Seconds())
}

func (s Signer) issue(op operation, expiry int64, f *proto.FileRef, write *proto.WriteHeader) []byte {
	if s.keys == nil {
		return nil
	}
	key := s.keys.keys[0]
	head := key.head(op, expiry)
	return key.sign(head[:], s.holder, f, write)
}

// Read returns a token for reading f.
func (s Signer) Read(f *proto.FileRef) []byte { return s.issue(opRead, s.readExpiry(), f, nil) }

// Write returns a token for a write with the given header.
func (s Signer) Write(h *proto.WriteHeader) []byte {
	return s.issue(opWrite, s.now+int64(WriteTokenLifetime.Seconds()), h.File, h)
}

// RenewRead returns a new token for f, or nil if f's token was not issued to this principal for f
// with a key that is still accepted. The old token may have expired.
func (s Signer) RenewRead(f *proto.FileRef) []byte {
	if s.keys == nil {
		return nil
	} else if op, _ := s.keys.verify(s.holder, f, nil); op != opRead {
		return nil
	}
	return s.Read(f)
}

// RenewWrite is like RenewRead for the token of a write.
func (s Signer) RenewWrite(h *proto.WriteHeader) []byte {
	if s.keys == nil {
		return nil
	} else if op, _ := s.keys.verify(s.holder, h.File, h); op != opWrite {
		return nil
	}
	return s.Write(h)
}
