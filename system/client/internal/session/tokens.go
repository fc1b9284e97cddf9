package session

import (
	"context"
	"errors"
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

// withTokens returns request, or a copy of it with the latest tokens. It first renews them if renew
// is set or if one is missing.
func (c *Conn) withTokens(ctx context.Context, request any, renew bool) (any, error) {
	refs := security.FileRefs(request)
	if len(refs) == 0 || (!renew && !c.TokensRequired()) {
		return request, nil
	}

	latest, replaced := make([][]byte, len(refs)), false
	c.tokens.mu.RLock()
	for i, f := range refs {
		latest[i] = f.Token
		if len(c.tokens.renewed) > 0 {
			if token := c.tokens.renewed[keyOf(f)]; token != nil {
				latest[i], replaced = token, true
			}
		}
		renew = renew || len(latest[i]) == 0
	}
	c.tokens.mu.RUnlock()

	if !renew && !replaced {
		return request, nil
	}

	request = protobuf.Clone(request.(protobuf.Message))
	copies := security.FileRefs(request)
	for i, f := range copies {
		f.Token = latest[i]
	}

	if !renew {
		return request, nil
	}

	latest, err := c.RenewTokens(ctx, &pb.RenewTokens{Reads: copies})
	if err != nil {
		return nil, err
	}

	c.tokens.mu.Lock()
	defer c.tokens.mu.Unlock()

	if c.tokens.renewed == nil || len(c.tokens.renewed) >= maxRenewedTokens {
		c.tokens.renewed = map[renewalKey][]byte{}
	}

	for i, f := range copies {
		f.Token, c.tokens.renewed[keyOf(refs[i])] = latest[i], latest[i]
	}
	return request, nil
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
	for renew := false; ; renew = true {
		request, err := r.c.withTokens(ctx, args, renew)
		if err != nil {
			return err
		}
		if err := r.ClientConnInterface.Invoke(r.attribute(ctx), method, request, reply, opts...); !TokenRefused(err) {
			return err
		} else if renew {
			return RefusedAgain(err)
		}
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
	request any
}

// SendMsg implements grpc.ClientStream.
func (s *renewingStream) SendMsg(m any) error {
	s.request = m
	request, err := s.c.withTokens(s.ctx, m, false)
	if err != nil {
		return err
	}
	return s.ClientStream.SendMsg(request)
}

// RecvMsg implements grpc.ClientStream.
func (s *renewingStream) RecvMsg(m any) error {
	if err := s.ClientStream.RecvMsg(m); !TokenRefused(err) {
		return err
	}

	request, err := s.c.withTokens(s.ctx, s.request, true)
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
