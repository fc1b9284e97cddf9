package transport

import (
	"context"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"os/user"
	"strconv"
	"strings"
	"sync/atomic"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/sockets"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/security"
)

// connInfo describes the other end of a connection.
type connInfo struct {
	principal *security.Principal // nil if unknown
	err       error               // why a server refuses the connection's calls
	// chain is the certificate chain that names principal. verified holds the CAs against which the
	// chain was last verified.
	chain    []*x509.Certificate
	usage    x509.ExtKeyUsage
	verified atomic.Pointer[certificates]
	loopback bool // for a client without TLS: the server is on this machine
	uid      int  // the user that runs that server, or -1 if unknown
}

// AuthType implements credentials.AuthInfo.
func (*connInfo) AuthType() string { return "forebay" }

// recheck returns an error if the CA of a connection's certificate is no longer trusted.
func (t *Transport) recheck(info *connInfo) error {
	if info.chain == nil || info.principal == nil {
		return nil
	}

	c := t.certs.Get()
	if c == info.verified.Load() {
		return nil
	}

	_, err := c.verify(info.chain, info.usage)
	if err == nil {
		info.verified.Store(c)
	}
	return err
}

// Member is the master at the other end of a Raft connection.
type Member struct {
	Principal *security.Principal // nil if it is unknown
	// Recheck returns an error if the member's CA is no longer trusted.
	Recheck func() error
}

func (t *Transport) member(info *connInfo) Member {
	return Member{info.principal, func() error { return t.recheck(info) }}
}

// accept performs a server's handshake.
func (t *Transport) accept(raw net.Conn) (net.Conn, *connInfo, error) {
	switch {
	case t.certs != nil:
		conn, info, err := t.acceptTLS(raw)
		if err != nil && !errors.Is(err, io.EOF) {
			t.refused(raw.RemoteAddr().String(), err)
		}
		return conn, info, err
	case t.cfg.Private:
		return t.acceptOwner(raw)
	case !t.Authenticates():
		return raw, &connInfo{principal: security.Unrestricted}, nil
	}

	uid, err := callerOf(raw)
	if err != nil {
		return raw, &connInfo{err: security.Refuse("the kernel does not say which user is calling (%v): if the "+
			"caller is in another network namespace, use TLS", err)}, nil
	}

	name, groups := Account(uid)
	if trustsUID(uid) {
		return raw, &connInfo{principal: security.NewPrincipal(security.Owner, name, groups...)}, nil
	}
	return raw, &connInfo{principal: security.NewPrincipal(security.User, name, groups...)}, nil
}

// acceptOwner fails the handshake of any user but this process's own and root, so that the server
// reads nothing from the connection.
func (t *Transport) acceptOwner(raw net.Conn) (net.Conn, *connInfo, error) {
	uid, err := callerOf(raw)
	if err != nil {
		return nil, nil, security.Refuse("the kernel does not say which user is calling: %v", err)
	}
	if !trustsUID(uid) {
		err := security.Refuse("the server is private, and the caller has the user ID %d", uid)
		t.refused(raw.RemoteAddr().String(), err)
		return nil, nil, err
	}

	return raw, ownerInfo(uid), nil
}

func ownerInfo(uid int) *connInfo {
	name, groups := Account(uid)
	return &connInfo{principal: security.NewPrincipal(security.Owner, name, groups...)}
}

// callerOf returns the ID of the local user at the other end of an accepted connection.
func callerOf(raw net.Conn) (uid int, err error) {
	return sockets.Default.Owner(raw.RemoteAddr().(*net.TCPAddr), raw.LocalAddr().(*net.TCPAddr))
}

// Account returns the name and groups of a local user. For an unknown user, the name is the decimal
// user ID.
func Account(uid int) (name string, groups []string) {
	account, err := user.LookupId(strconv.Itoa(uid))
	if err != nil {
		return strconv.Itoa(uid), nil
	}

	ids, _ := account.GroupIds() // On error, the user has no groups.
	for _, id := range ids {
		if g, err := user.LookupGroupId(id); err == nil {
			groups = append(groups, g.Name)
		}
	}
	return account.Username, groups
}

// connect performs a client's handshake.
func (t *Transport) connect(ctx context.Context, raw net.Conn) (net.Conn, *connInfo, error) {
	if t.certs != nil {
		return t.connectTLS(ctx, raw)
	}

	info := &connInfo{uid: -1}
	if address, ok := raw.RemoteAddr().(*net.TCPAddr); ok && address.IP.IsLoopback() {
		info.loopback = true
		if uid, err := sockets.Default.Owner(address, nil); err == nil {
			info.uid = uid
		}
	}
	return raw, info, nil
}

// checkServer returns an error unless the server at the other end may have the given role. On
// loopback, another user could listen on the port of a stopped server.
func (t *Transport) checkServer(info *connInfo, role security.Role) error {
	if info.principal != nil {
		return info.principal.Require(role, "serve as a "+role.String())
	}
	if info.uid < 0 || t.cfg.Insecure {
		return nil
	}
	if t.role == 0 && role == security.Master {
		// A client may use any user's cluster, but all servers must belong to that user.
		t.masterUID.CompareAndSwap(0, int64(info.uid)+1)
	}
	if trustsUID(info.uid) || t.masterUID.Load() == int64(info.uid)+1 {
		return nil
	}

	return dfs.Errorf(dfs.PermissionDenied, "serve as a "+role.String(), "", "the port belongs to user ID %d: "+
		"run all servers of a loopback cluster as one user, or use TLS", info.uid)
}

// AcceptMaster authenticates an incoming Raft connection, which must come from a master. It returns
// the connection to use instead of raw.
func (t *Transport) AcceptMaster(raw net.Conn) (net.Conn, Member, error) {
	conn, info, err := t.accept(raw)
	if err != nil {
		return nil, Member{}, err
	}
	if err = info.err; err == nil {
		err = info.principal.Require(security.Master, "join Raft")
	}
	return conn, t.member(info), err
}

// ConnectMaster is the counterpart of AcceptMaster.
func (t *Transport) ConnectMaster(ctx context.Context, raw net.Conn) (net.Conn, Member, error) {
	conn, info, err := t.connect(ctx, raw)
	if err != nil {
		return nil, Member{}, err
	}
	return conn, t.member(info), t.checkServer(info, security.Master)
}

// grpcCredentials implements gRPC's TransportCredentials and PerRPCCredentials.
type grpcCredentials struct{ t *Transport }

func (c grpcCredentials) ClientHandshake(
	ctx context.Context, _ string, raw net.Conn,
) (net.Conn, credentials.AuthInfo, error) {
	return c.t.connect(ctx, raw)
}

func (c grpcCredentials) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return c.t.accept(raw)
}

func (grpcCredentials) Info() credentials.ProtocolInfo            { return credentials.ProtocolInfo{} }
func (c grpcCredentials) Clone() credentials.TransportCredentials { return c }
func (grpcCredentials) OverrideServerName(string) error           { return nil }
func (grpcCredentials) RequireTransportSecurity() bool            { return false }

// The prefixes of the methods that workers offer.
var (
	dataService     = "/" + proto.Data_ServiceDesc.ServiceName + "/"
	snapshotService = "/" + proto.DatasetSnapshots_ServiceDesc.ServiceName + "/"
)

// GetRequestMetadata runs before each call is sent. It checks that the server has the role that
// offers the call, and adds the bearer token.
func (c grpcCredentials) GetRequestMetadata(ctx context.Context, _ ...string) (map[string]string, error) {
	request, _ := credentials.RequestInfoFromContext(ctx)
	info, role := request.AuthInfo.(*connInfo), security.Master
	if strings.HasPrefix(request.Method, dataService) || strings.HasPrefix(request.Method, snapshotService) {
		role = security.Worker
	}
	if err := c.t.checkServer(info, role); err != nil {
		return nil, status.Error(codes.Unavailable, "the server is not trusted: "+err.Error())
	}

	token := c.t.cfg.Token
	if c.t.token != nil {
		token = c.t.token.Get()
	}

	if token == "" {
		return nil, nil
	} else if info.principal == nil && !info.loopback {
		return nil, status.Error(codes.Unauthenticated,
			"a token is never sent unencrypted: give --certs a directory with the cluster's ca.crt")
	}
	return map[string]string{"authorization": "Bearer " + token}, nil
}
