package cluster

import (
	"context"
	"encoding/base64"
	"math/rand/v2"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/security"
)

// The simulated network stands in for TLS: a connection has the principal of the node that opened
// it. Everything above that is production code, including roles, bearer tokens, block tokens and
// revocation.
var (
	masterPrincipal = security.NewPrincipal(security.Master, "sim")
	workerPrincipal = security.NewPrincipal(security.Worker, "sim")
	clientPrincipal = security.NewPrincipal(security.Admin, "sim")

	secrets, _ = security.NewSealer([]byte(base64.StdEncoding.EncodeToString(make([]byte, security.SecretsKeyBytes))))
)

// security returns the security configuration of a master or worker on n.
func (c *Cluster) security(n *world.Node) security.Config {
	return security.Config{Peer: c.peer, Secrets: secrets, Random: randomReader{n.Rand()}}
}

func (c *Cluster) peer(ctx context.Context) (*security.Principal, error) {
	p, _ := peer.FromContext(ctx)
	if principal := c.servers[p.Addr.String()]; principal != nil {
		return principal, nil
	}
	return clientPrincipal, nil
}

// randomReader reads a node's seeded random source.
type randomReader struct{ source *rand.Rand }

func (r randomReader) Read(p []byte) (int, error) {
	for i := range p {
		p[i] = byte(r.source.Uint32())
	}
	return len(p), nil
}

// WithToken returns a host like h, all of whose calls carry a bearer token.
func WithToken(h host.Host, token string) host.Host { return tokenHost{h, token} }

type tokenHost struct {
	host.Host
	token string
}

// ShrunkLimit passes on the limits of the wrapped host; see host.Limit.
func (h tokenHost) ShrunkLimit(name string) int { return (&host.Limit{Name: name}).On(h.Host) }

// Dial implements host.Host.
func (h tokenHost) Dial(target string, options ...grpc.DialOption) (host.Conn, error) {
	conn, err := h.Host.Dial(target, options...)
	return tokenConn{conn, "Bearer " + h.token}, err
}

type tokenConn struct {
	host.Conn
	header string
}

// Invoke implements grpc.ClientConnInterface.
func (c tokenConn) Invoke(ctx context.Context, method string, args, reply any, opts ...grpc.CallOption) error {
	return c.Conn.Invoke(metadata.AppendToOutgoingContext(ctx, "authorization", c.header), method, args, reply, opts...)
}

// NewStream implements grpc.ClientConnInterface.
func (c tokenConn) NewStream(
	ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	return c.Conn.NewStream(metadata.AppendToOutgoingContext(ctx, "authorization", c.header), desc, method, opts...)
}
