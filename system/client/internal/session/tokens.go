package session

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"

	"google.golang.org/grpc"
	protobuf "google.golang.org/protobuf/proto"

	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/security"
)

// This file renews the block tokens of reads, so that the code that reads need not know about them.
// The client never predicts from its own clock when a token expires. When a worker refuses one, the
// client gets a new token from the master, repeats the call, and remembers the replacement.

// maxRenewedTokens limits the cache of renewed tokens, which is cleared when it is full.
const maxRenewedTokens = 1 << 16

// tokens is shared by all clients of one transport.
type tokens struct {
	required atomic.Bool // a master has said that workers require tokens

	mu      sync.RWMutex
	renewed map[renewalKey][]byte
}

// renewalKey identifies a FileRef as the caller made it, with its original token, if any.
type renewalKey struct {
	file      dfs.FileVersion
	persisted bool
	path      string
	token     string
}

func keyOf(f *pb.FileRef) renewalKey {
	return renewalKey{
		dfs.FileVersion{Inode: dfs.InodeID(f.Inode), Version: f.Version}, f.Persisted, f.UfsPath, string(f.Token),
	}
}

// TokensRequired reports whether the workers require block tokens.
func (c *Conn) TokensRequired() bool { return c.tokens.required.Load() }

// RenewTokens returns new block tokens, one for each file in op.
func (c *Conn) RenewTokens(ctx context.Context, op *pb.RenewTokens) ([][]byte, error) {
	result, _, err := c.Execute(ctx, c.OwnCaller, &pb.Operation{Kind: &pb.Operation_RenewTokens{RenewTokens: op}},
		Unary)
	if err == nil && len(result.Tokens) != max(len(op.Reads), 1) {
		err = dfs.Errorf(dfs.Unknown, "renew block tokens", "", "the master returned %d tokens", len(result.Tokens))
	}
	return result.GetTokens(), err
}

// withTokens returns request, or a copy of it with the latest tokens. refused is nil, or an earlier
// result that a worker has refused. Refused and missing tokens are renewed first.
func (c *Conn) withTokens(ctx context.Context, request, refused any) (any, error) {
	refs := security.FileRefs(request)
	if len(refs) == 0 || (refused == nil && !c.TokensRequired()) {
		return request, nil
	}

	latest, err := c.latestTokens(ctx, refs, security.FileRefs(refused))
	if err != nil {
		return nil, err
	}
	if slices.EqualFunc(refs, latest, func(f *pb.FileRef, token []byte) bool { return bytes.Equal(f.Token, token) }) {
		return request, nil
	}

	request = protobuf.Clone(request.(protobuf.Message))
	for i, f := range security.FileRefs(request) {
		f.Token = latest[i]
	}
	return request, nil
}

// latestTokens returns a token for each of refs. refused is nil, or has the same files.
func (c *Conn) latestTokens(ctx context.Context, refs, refused []*pb.FileRef) (latest [][]byte, err error) {
	latest = make([][]byte, len(refs))
	var due []int // the indexes of the block tokens to renew
	for i, f := range refs {
		switch {
		case f.Snapshot == nil:
			latest[i] = c.tokens.latest(f)
			if refused != nil || len(latest[i]) == 0 {
				due = append(due, i)
			}
		case refused == nil:
			latest[i], err = c.Snapshots.Token(ctx, f, nil)
		default:
			latest[i], err = c.Snapshots.Token(ctx, f, refused[i].Token)
		}

		if err != nil {
			return nil, err
		}
	}

	if len(due) == 0 {
		return latest, nil
	}
	return latest, c.renewAt(ctx, due, refs, latest)
}

// renewAt replaces the tokens in latest that have the given indexes.
func (c *Conn) renewAt(ctx context.Context, indexes []int, refs []*pb.FileRef, latest [][]byte) error {
	op := &pb.RenewTokens{}
	for _, i := range indexes {
		f := protobuf.CloneOf(refs[i])
		f.Token = latest[i]
		op.Reads = append(op.Reads, f)
	}

	renewed, err := c.RenewTokens(ctx, op)
	if err != nil {
		return err
	}

	c.tokens.mu.Lock()
	defer c.tokens.mu.Unlock()

	if c.tokens.renewed == nil || len(c.tokens.renewed) >= maxRenewedTokens {
		c.tokens.renewed = map[renewalKey][]byte{}
	}

	for n, i := range indexes {
		latest[i] = renewed[n]
		c.tokens.renewed[keyOf(refs[i])] = renewed[n]
	}
	return nil
}

// latest returns the block token of f, or its replacement.
func (t *tokens) latest(f *pb.FileRef) []byte {
	t.mu.RLock()
	defer t.mu.RUnlock()

	if len(t.renewed) > 0 {
		if token := t.renewed[keyOf(f)]; token != nil {
			return token
		}
	}
	return f.Token
}

// TokenRefused reports whether a worker has refused a call's block token or credential.
func TokenRefused(err error) bool {
	return err != nil && dfs.IsKind(rpc.FromStatus(err), dfs.Unauthenticated)
}

// RefusedAgain returns the error for a worker that refuses a token which the master has just
// issued. The fault is the worker's, so the caller should try another.
func RefusedAgain(err error) error {
	return dfs.Errorf(dfs.Unavailable, "call worker", "", "it refuses a new block token: %v", rpc.FromStatus(err))
}

// renewingConn is a connection to a worker that renews the tokens of all calls except Write.
type renewingConn struct {
	grpc.ClientConnInterface
	c    *Conn
	user string
}

// attribute names the user of a call, if that is not the connection's own.
func (r renewingConn) attribute(ctx context.Context) context.Context {
	if r.user == "" || r.user == r.c.Config.Identity.User {
		return ctx
	}
	return security.OnBehalfOf(ctx, r.user)
}

// Invoke implements grpc.ClientConnInterface.
func (r renewingConn) Invoke(ctx context.Context, method string, args, reply any, opts ...grpc.CallOption) error {
	var refused any
	for {
		request, err := r.c.withTokens(ctx, args, refused)
		if err != nil {
			return err
		}
		if err := r.ClientConnInterface.Invoke(r.attribute(ctx), method, request, reply, opts...); !TokenRefused(err) {
			return err
		} else if refused != nil {
			return RefusedAgain(err)
		}
		refused = request
	}
}

// NewStream implements grpc.ClientConnInterface.
func (r renewingConn) NewStream(
	ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	open := func() (grpc.ClientStream, error) {
		return r.ClientConnInterface.NewStream(r.attribute(ctx), desc, method, opts...)
	}
	stream, err := open()
	if err != nil || desc.ClientStreams {
		return stream, err
	}
	return &renewingStream{ClientStream: stream, ctx: ctx, c: r.c, open: open}, nil
}

// renewingStream is a stream with one request. A worker checks its token before it responds.
type renewingStream struct {
	grpc.ClientStream
	ctx     context.Context
	c       *Conn
	open    func() (grpc.ClientStream, error)
	request any // as the caller made it
	sent    any // with the latest tokens
}

// SendMsg implements grpc.ClientStream.
func (s *renewingStream) SendMsg(m any) error {
	s.request = m
	request, err := s.c.withTokens(s.ctx, m, nil)
	if err != nil {
		return err
	}

	s.sent = request
	return s.ClientStream.SendMsg(request)
}

// RecvMsg implements grpc.ClientStream.
func (s *renewingStream) RecvMsg(m any) error {
	if err := s.ClientStream.RecvMsg(m); !TokenRefused(err) {
		return err
	}

	request, err := s.c.withTokens(s.ctx, s.request, s.sent)
	if err != nil {
		return err
	}

	stream, err := s.open()
	if err != nil {
		return err
	}

	s.ClientStream = stream
	if err := errors.Join(stream.SendMsg(request), stream.CloseSend()); err != nil {
		return err
	}
	if err = stream.RecvMsg(m); TokenRefused(err) {
		return RefusedAgain(err)
	}
	return err
}
