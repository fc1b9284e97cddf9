// Package transport secures the connections of one process. It has three modes:
//
//   - With a certificate directory, all connections use TLS 1.3, and both ends must belong to the
//     same cluster. A client may use a bearer token instead of a certificate.
//   - Without one, servers listen only on loopback, and each end asks the kernel which user owns
//     the other's socket. That works only on Linux; elsewhere all local users are trusted.
//   - With Config.Insecure, a server without certificates trusts all callers.
//
// Certificates and token files are read again when they change.
package transport

import (
	"cmp"
	"context"
	"net"
	"os"
	"runtime"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/rpc/inprocess"
	"github.com/forebay/forebay/system/security"
)

// Config holds the credentials of a process. The zero value suits a loopback cluster.
type Config struct {
	// Dir is a directory from 'forebay auth cert'. A client with a token needs only its ca.crt.
	Dir string
	// Cluster is the cluster ID that peers' certificates must have. The default is the ID in this
	// process's certificate, or else the ID in the CA's certificate.
	Cluster string
	// Token is a bearer token or a JWT. TokenFile names a file that holds one.
	Token, TokenFile string
	// Insecure lets a server without certificates listen on any address and trust all callers.
	Insecure bool
	// Private makes a server without certificates close the connections of all users but its own
	// and root. It takes precedence over Insecure.
	Private bool
}

// Transport secures the connections of one process. It is safe for concurrent use.
type Transport struct {
	cfg     Config
	role    security.Role // of the server that this process runs, or 0 for a client
	certs   *Reloader[*certificates]
	token   *Reloader[string]
	refused func(peer string, err error)
	// masterUID is one more than the user ID of the first loopback master that a client reached.
	masterUID atomic.Int64
}

// Open returns the Transport of a client. It returns InvalidArgument if a file is unusable.
func Open(cfg Config) (*Transport, error) {
	t := &Transport{cfg: cfg, refused: func(string, error) {}}
	var err error
	if cfg.Dir != "" {
		t.certs, err = openCertificates(cfg)
	}

	if cfg.TokenFile != "" && err == nil {
		t.token, err = NewReloader(func(files [][]byte) (string, error) { return parseToken(string(files[0])) },
			cfg.TokenFile)
	} else if cfg.Token != "" && err == nil {
		t.cfg.Token, err = parseToken(cfg.Token)
	}
	return t, err
}

func parseToken(text string) (string, error) {
	text = strings.TrimSpace(text)
	if text == "" || strings.ContainsFunc(text, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return "", dfs.Errorf(dfs.InvalidArgument, "read the token", "",
			"want one line with a token from 'forebay auth token create', or with a JWT")
	}
	return text, nil
}

// OpenServer returns the Transport of a master or worker, whose certificate must have that role. It
// calls refused for each connection that fails its handshake. Servers do not use tokens.
func OpenServer(cfg Config, role security.Role, refused func(peer string, err error)) (*Transport, error) {
	cfg.Token, cfg.TokenFile = "", ""
	t, err := Open(cfg)
	if err != nil {
		return nil, err
	}
	t.role, t.refused = role, refused
	return t, t.Require(role)
}

// Require returns InvalidArgument if the process uses TLS, but lacks a valid certificate with the
// given role.
func (t *Transport) Require(role security.Role) error {
	if t.certs == nil {
		return nil
	}

	c := t.certs.Get()
	if c.own == nil || !c.own.Has(role) {
		return dfs.Errorf(dfs.InvalidArgument, "read certificates", t.cfg.Dir, "this process needs a certificate "+
			"with the role %v: issue one with 'forebay auth cert %[1]v/NAME'", role)
	}

	if err := c.verifyOwn(); err != nil {
		return dfs.Errorf(dfs.InvalidArgument, "read certificates", t.cfg.Dir, "%s", dfs.DetailOf(err))
	}
	return nil
}

// UsesTLS reports whether the process has a certificate directory.
func (t *Transport) UsesTLS() bool { return t.certs != nil }

// UsesToken reports whether the process authenticates with a bearer token.
func (t *Transport) UsesToken() bool { return t.token != nil || t.cfg.Token != "" }

// Own returns the holder of the process's certificate, or nil if it has none.
func (t *Transport) Own() *security.Principal {
	if t.certs == nil {
		return nil
	}
	return t.certs.Reload().own
}

// Authenticates reports whether a server can tell who its callers are.
func (t *Transport) Authenticates() bool {
	return t.certs != nil || (!t.cfg.Insecure && runtime.GOOS == "linux")
}

// Peer implements security.Config.Peer.
func (t *Transport) Peer(ctx context.Context) (*security.Principal, error) {
	if p, ok := peer.FromContext(ctx); ok {
		if info, ok := p.AuthInfo.(*connInfo); ok && (info.principal != nil || info.err != nil) {
			return info.principal, cmp.Or(info.err, t.recheck(info))
		}
	}
	return nil, security.Refuse("the connection was not authenticated")
}

// IsLoopback reports whether a listener on address ("host:port") is reachable only from this
// machine.
func IsLoopback(address string) bool {
	resolved, err := net.ResolveTCPAddr("tcp", address)
	return err == nil && resolved.IP.IsLoopback()
}

// CheckListen returns InvalidArgument if listening on address, which is the value of the given
// configuration key, would expose an unprotected server.
func (t *Transport) CheckListen(key, address string) error {
	if address == "" || t.certs != nil || t.cfg.Insecure || IsLoopback(address) {
		return nil
	}
	return dfs.Errorf(dfs.InvalidArgument, "listen on", address, "%s is not a loopback address, so anyone on the "+
		"network could control the cluster: give --certs (see 'forebay auth --help'), or accept that with --insecure",
		key)
}

// Problems describes what is wrong with the process's certificates.
func (t *Transport) Problems() (problems []string) {
	if t.certs == nil {
		return nil
	}

	c := t.certs.Reload()
	if err := t.certs.Err(); err != nil {
		problems = append(problems, "the previous certificate is still in use: "+err.Error())
	}
	if c.own == nil {
		return problems
	}

	if err := c.verifyOwn(); err != nil {
		return append(problems, dfs.DetailOf(err))
	}

	leaf := c.pair.Leaf
	at := c.expiring.NotAfter.UTC().Format(time.RFC3339)
	switch {
	case time.Until(c.expiring.NotAfter) >= leaf.NotAfter.Sub(leaf.NotBefore)/10:
		return problems
	case c.expiring == leaf:
		return append(problems,
			"the certificate of "+c.own.String()+" expires at "+at+": replace it, with 'forebay auth cert'")
	}
	return append(problems, "the CA that issued the certificate of "+c.own.String()+" expires at "+at+": renew the CA")
}

// Expiry returns when the process's certificate or one of its issuers expires. It returns the zero
// time if the process has no certificate.
func (t *Transport) Expiry() time.Time {
	if t.certs == nil {
		return time.Time{}
	}
	if c := t.certs.Reload(); c.own != nil {
		return c.expiring.NotAfter
	}
	return time.Time{}
}

// Ready returns the error with which peers refuse the process's certificate, or nil.
func (t *Transport) Ready() error {
	if t.certs == nil {
		return nil
	}
	if c := t.certs.Reload(); c.own != nil {
		return c.verifyOwn()
	}
	return nil
}

// Host returns a host like h, whose connections and servers are secured.
func (t *Transport) Host(h host.Host) host.Host {
	secured := securedHost{h, t}
	if disk, ok := h.(host.SharedDisk); ok {
		return struct {
			securedHost
			host.SharedDisk
		}{secured, disk}
	}
	return secured
}

// tlsRecordBytes is the most that one read from a TLS connection returns (RFC 8446, section 5.1).
// A larger read buffer gains nothing, and with TLS, gRPC keeps one for every idle connection.
const tlsRecordBytes = 16 << 10

type securedHost struct {
	host.Host
	t *Transport
}

// Listen implements host.Host. This process reaches its own private servers without a socket.
func (h securedHost) Listen(addr string, options ...grpc.ServerOption) (host.Server, error) {
	if h.t.certs != nil {
		options = append(options, grpc.ReadBufferSize(tlsRecordBytes))
	}

	server, err := h.Host.Listen(addr, append(options, grpc.Creds(grpcCredentials{h.t}))...)
	if err != nil || h.t.certs != nil || !h.t.cfg.Private {
		return server, err
	}
	return inprocess.Serve(h.Host, server, ownerInfo(os.Geteuid())), nil
}

// Dial implements host.Host.
func (h securedHost) Dial(target string, options ...grpc.DialOption) (host.Conn, error) {
	credentials := grpcCredentials{h.t}
	options = append(options, grpc.WithTransportCredentials(credentials), grpc.WithPerRPCCredentials(credentials))
	if h.t.certs != nil {
		options = append(options, grpc.WithReadBufferSize(tlsRecordBytes))
	}

	dial := func() (host.Conn, error) { return h.Host.Dial(target, options...) }
	if h.t.certs != nil || h.t.token != nil {
		return newRedialingConn(h.t, dial)
	}
	if !h.t.UsesToken() {
		if conn, ok := inprocess.Dial(target); ok {
			return conn, nil
		}
	}
	return dial()
}

// trustsUID reports whether a local user may act as a server of this process's cluster.
func trustsUID(uid int) bool { return uid == 0 || uid == os.Geteuid() }
