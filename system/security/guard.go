package security

import (
	"cmp"
	"context"
	"crypto/sha256"
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// Config configures the security of a master or worker. The zero value trusts all callers.
type Config struct {
	// Peer returns the principal of the connection on which an RPC arrived, or Unauthenticated. If
	// it is nil, all callers are Unrestricted, and no block tokens are needed.
	Peer func(ctx context.Context) (*Principal, error)
	// AuditLog receives the audit records. If it is nil, the server's log receives all of them
	// except those of mutations.
	AuditLog *slog.Logger
	// Problems, if not nil, describes what is wrong with the server's certificates or audit log.
	Problems func() []string

	// The remaining fields are for masters.

	// Own, if not nil, returns the principal in the master's certificate, or nil without TLS.
	Own func() *Principal
	// VerifyJWT, if not nil, returns the owner of a token from an OpenID Connect issuer.
	VerifyJWT func(ctx context.Context, token string) (*Principal, error)
	// Secrets encrypts the secrets in the journal. If it is nil, they are not encrypted.
	Secrets *Sealer
	// Random is the source of the keys of block tokens. It is required if Peer is set.
	Random io.Reader
	// OperationsPerSecond limits the requests of each user. 0 means no limit.
	OperationsPerSecond int
}

// Authority makes the decisions that differ between masters and workers.
type Authority interface {
	// VerifyToken returns the owner of a bearer token, or Unauthenticated.
	VerifyToken(ctx context.Context, token string) (*Principal, error)
	// Admit returns an error if the server no longer accepts p, for example because it is revoked.
	Admit(ctx context.Context, p *Principal) error
	// CheckRequest is called for each decoded request of a call that began at the given time. It
	// may modify the request.
	CheckRequest(ctx context.Context, p *Principal, began time.Time, request any) error
}

const (
	// tokenCacheTime is how long a server accepts a bearer token without verifying it again.
	tokenCacheTime  = 15 * time.Second
	maxCachedTokens = 50_000
	// recheckInterval is how often a busy stream is authenticated again. Revocations apply at once.
	recheckInterval = time.Second
)

// Guard authenticates and authorizes the RPCs of one server. It is safe for concurrent use.
type Guard struct {
	// TokenGrace is how long after its last verification a bearer token stays valid if the
	// Authority is unavailable. It must be set before the first RPC.
	TokenGrace time.Duration

	h         host.Host
	peer      func(context.Context) (*Principal, error)
	authority Authority
	audit     *Audit

	mu     sync.Mutex
	tokens map[[sha256.Size]byte]cachedToken
}

type cachedToken struct {
	owner    *Principal
	verified time.Time
	asked    time.Time // when the Authority was last asked, even in vain
}

// NewGuard returns a Guard that finds the principals of connections with Config.Peer.
func NewGuard(h host.Host, c Config, authority Authority, audit *Audit) *Guard {
	return &Guard{h: h, peer: c.Peer, authority: authority, audit: audit, tokens: map[[sha256.Size]byte]cachedToken{}}
}

// authenticate returns the caller of an RPC. A bearer token takes precedence over the connection's
// credential. The principal may be known even if there is an error.
func (g *Guard) authenticate(ctx context.Context) (p *Principal, err error) {
	if g.peer == nil {
		return Unrestricted, nil
	}

	p, err = g.peer(ctx)
	if header := metadata.ValueFromIncomingContext(ctx, "authorization"); len(header) > 0 &&
		(err == nil || err == ErrNoCredential) {
		p, err = g.tokenOwner(ctx, strings.TrimPrefix(header[0], "Bearer "))
	}
	if err != nil {
		return nil, err
	}
	return p, g.Admit(ctx, p)
}

// ErrNoCredential is returned by Config.Peer for a secure connection without a client certificate.
// Only calls with a bearer token are accepted on it.
var ErrNoCredential = Refuse("the caller has neither a certificate nor a token: give --certs a directory from " +
	"'forebay auth cert', or set FOREBAY_TOKEN")

// Admit returns an error if p has expired, or if the Authority does not admit it.
func (g *Guard) Admit(ctx context.Context, p *Principal) error {
	if !p.Expires.IsZero() && g.h.Now().After(p.Expires) {
		return Refuse("the credential of %v expired at %s: replace it", p, p.Expires.UTC().Format(time.RFC3339))
	}
	return g.authority.Admit(ctx, p)
}

// tokenOwner verifies a bearer token, unless it did so within tokenCacheTime.
func (g *Guard) tokenOwner(ctx context.Context, token string) (*Principal, error) {
	key := sha256.Sum256([]byte(token))
	now := g.h.Now()

	g.mu.Lock()
	cached := g.tokens[key]
	g.mu.Unlock()

	if cached.owner != nil && now.Sub(cached.asked).Abs() < tokenCacheTime {
		return cached.owner, nil
	}

	p, err := g.authority.VerifyToken(ctx, token)
	g.mu.Lock()
	defer g.mu.Unlock()

	switch {
	case err == nil:
		cached = cachedToken{owner: p, verified: now, asked: now}
	case dfs.IsKind(err, dfs.Unavailable) && cached.owner != nil && now.Sub(cached.verified).Abs() < g.TokenGrace:
		cached.asked = g.h.Now()
	default:
		delete(g.tokens, key)
		return nil, err
	}

	if len(g.tokens) >= maxCachedTokens {
		clear(g.tokens)
	}

	g.tokens[key] = cached
	return cached.owner, nil
}

// Protect returns a registrar that registers services with s, and guards all of their RPCs.
func (g *Guard) Protect(s grpc.ServiceRegistrar) grpc.ServiceRegistrar { return registrar{g, s} }

type registrar struct {
	g     *Guard
	inner grpc.ServiceRegistrar
}

// RegisterService implements grpc.ServiceRegistrar.
func (r registrar) RegisterService(desc *grpc.ServiceDesc, impl any) {
	guarded := *desc
	guarded.Methods, guarded.Streams = slices.Clone(desc.Methods), slices.Clone(desc.Streams)
	for i, m := range desc.Methods {
		name := "/" + desc.ServiceName + "/" + m.MethodName
		guarded.Methods[i].Handler = func(srv any, ctx context.Context, decode func(any) error,
			interceptor grpc.UnaryServerInterceptor) (response any, err error) {
			c, err := r.g.begin(ctx, name)
			if err == nil {
				response, err = m.Handler(srv, c.ctx, func(m any) error {
					return c.received(m, decode(m))
				}, interceptor)
			}
			return response, c.end(err)
		}
	}

	for i, s := range desc.Streams {
		name := "/" + desc.ServiceName + "/" + s.StreamName
		guarded.Streams[i].Handler = func(srv any, stream grpc.ServerStream) error {
			c, err := r.g.begin(stream.Context(), name)
			if err == nil {
				err = s.Handler(srv, &guardedStream{stream, c, c.began})
			}
			return c.end(err)
		}
	}
	r.inner.RegisterService(&guarded, impl)
}

// call is one guarded RPC.
type call struct {
	*Guard
	rule
	ctx       context.Context // has the principal
	name      string          // such as "Admin/Backup"
	principal *Principal      // nil if unknown
	began     time.Time
	request   any // kept only for an audited call
}

// begin authenticates and authorizes a call. It runs before the request is read, so a refused
// caller cannot make the server buffer or decode a message. The returned call is not nil, even
// after an error.
func (g *Guard) begin(ctx context.Context, method string) (_ *call, err error) {
	c := &call{
		Guard: g, rule: rules[method], ctx: ctx, name: method[strings.LastIndex(method, ".")+1:], began: g.h.Now(),
	}
	c.principal, err = g.authenticate(ctx)
	if err != nil {
		return c, err
	}
	c.ctx = context.WithValue(ctx, principalKey{}, c.principal)
	return c, cmp.Or(c.principal.Require(c.roles, c.name), c.checkScope(c.principal.scope))
}

// checkScope refuses a restricted credential, unless the call's rule admits those.
func (c *call) checkScope(scope dfs.Scope) error {
	if scope.Restricted() && !c.scoped {
		return dfs.Errorf(dfs.PermissionDenied, c.name, "",
			"the credential is %v, so it cannot run jobs or administer the cluster: use one without a scope", scope)
	}
	return nil
}

// received checks a request. err is the result of reading and decoding it.
func (c *call) received(request any, err error) error {
	if err != nil {
		if code := status.Code(err); code == codes.Internal || code == codes.ResourceExhausted {
			c.audit.Record(c.ctx, Event{Kind: Denial, Principal: c.principal, Op: c.name, Err: rpc.FromStatus(err)})
		}
		return err
	}

	if c.audited {
		c.request = request
	}

	// A gateway passes on the scope of its own caller.
	if m, ok := request.(interface{ GetIdentity() *proto.Identity }); ok {
		if err := c.checkScope(rpc.ScopeFromProto(m.GetIdentity().GetScope())); err != nil {
			return rpc.ToStatus(err)
		}
	}

	if c.peer == nil {
		return nil
	}
	return rpc.ToStatus(c.authority.CheckRequest(c.ctx, c.principal, c.began, request))
}

// end writes the call's audit record if it needs one, and returns err as a gRPC status.
func (c *call) end(err error) error {
	if err == nil && !c.audited {
		return nil
	}

	e := Event{Kind: Administration, Principal: c.principal, Op: c.name, Err: rpc.FromStatus(err)}
	if IsDenial(e.Err) {
		e.Kind = Denial
	}
	if e.Kind == Denial || (c.audited && !dfs.IsKind(e.Err, dfs.NotLeader)) {
		e.Detail = Describe(c.request)
		c.audit.Record(c.ctx, e)
	}
	return rpc.ToStatus(err)
}

type guardedStream struct {
	grpc.ServerStream
	call    *call
	checked time.Time
}

// Context implements grpc.ServerStream.
func (s *guardedStream) Context() context.Context { return s.call.ctx }

// RecvMsg implements grpc.ServerStream. It fails once the caller's credential is no longer valid.
func (s *guardedStream) RecvMsg(m any) error {
	c := s.call
	if err := c.received(m, s.ServerStream.RecvMsg(m)); err != nil || c.survivesRevocation || c.peer == nil {
		return err
	}
	if now := c.h.Now(); now.Sub(s.checked).Abs() >= recheckInterval {
		s.checked = now
		_, err := c.authenticate(c.ctx)
		return rpc.ToStatus(err)
	}
	return rpc.ToStatus(c.authority.Admit(c.ctx, c.principal))
}
