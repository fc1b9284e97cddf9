package node

import (
	"cmp"
	"context"
	"crypto/rand"
	"log/slog"
	"net"
	"path/filepath"
	"slices"
	"sync/atomic"

	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/statedir"
	"github.com/forebay/forebay/system/host/textfile"
	"github.com/forebay/forebay/system/master"
	"github.com/forebay/forebay/system/security"
	"github.com/forebay/forebay/system/security/oidc"
	"github.com/forebay/forebay/system/security/pki"
	"github.com/forebay/forebay/system/security/transport"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/drivers"
	"github.com/forebay/forebay/system/ufs/s3"
)

// Credentials returns the credentials that c configures.
func Credentials(c config.Security) transport.Config {
	return transport.Config{
		Dir: c.Certs, Cluster: c.Cluster, Token: c.Token, TokenFile: c.TokenFile, Insecure: c.Insecure,
		Private: c.Private,
	}
}

// openServiceTransport returns the transport of a gateway or job worker, which are clients with a
// role. They ignore a configured token, which is meant for the command line.
func openServiceTransport(c config.Security, role security.Role) (*transport.Transport, error) {
	c.Token, c.TokenFile = "", ""
	t, err := transport.Open(Credentials(c))
	if err != nil {
		return nil, err
	}

	markKeys(c)
	return t, t.Require(role)
}

// markKeys keeps the directories with a server's keys out of under stores. It follows the files'
// symbolic links, which in a Kubernetes secret lead to a subdirectory.
func markKeys(c config.Security) {
	var files []string
	if c.Certs != "" {
		files = append(files, filepath.Join(c.Certs, pki.KeyFile))
	}
	if c.Secrets != "" {
		files = append(files, c.Secrets)
	}

	for _, file := range files {
		if resolved, err := filepath.EvalSymlinks(file); err == nil {
			statedir.MarkFiles(filepath.Dir(file))
			statedir.MarkFiles(filepath.Dir(resolved))
		}
	}
}

// serverSecurity holds what a master or worker needs to secure itself.
type serverSecurity struct {
	*transport.Transport
	config security.Config
	audit  *security.Audit // for refused connections
	file   *auditFile      // nil without security.audit
	oidc   *oidc.Verifier  // nil without an issuer
}

// openSecurity reads a server's certificates and opens its audit log, which is named after name. It
// checks that the server may listen on each of the addresses, which are pairs of a configuration
// key and its value. The caller must flush the audit file when the server stops.
func openSecurity(
	h host.Host, c config.Security, role security.Role, name string, log *slog.Logger, addresses ...[2]string,
) (_ *serverSecurity, err error) {
	handshake := "TLS handshake"
	if c.Certs == "" {
		handshake = "connect"
	}

	s := &serverSecurity{}
	s.Transport, err = transport.OpenServer(Credentials(c), role, func(peer string, err error) {
		s.deny(nil, peer, handshake, err)
	})
	for _, address := range addresses {
		if err == nil {
			err = s.CheckListen(address[0], address[1])
		}
	}

	if err == nil && role == security.Master {
		err = s.openMaster(c)
	}
	if err == nil {
		s.file, s.config.AuditLog, err = openAuditLog(c.Audit, name)
	}
	if err != nil {
		return nil, err
	}

	markKeys(c)
	s.config.Problems, s.config.Own = s.problems, s.Own
	if s.Authenticates() {
		s.config.Peer = s.Peer
	} else {
		log.Warn("authentication is off: anyone who can connect has full access")
	}

	s.audit = security.NewAudit(h, s.config, log)
	return s, nil
}

// openMaster reads the settings that only masters have.
func (s *serverSecurity) openMaster(c config.Security) (err error) {
	s.config.Random, s.config.OperationsPerSecond = rand.Reader, c.Rate
	if c.OIDC.Issuer != "" {
		s.oidc, err = oidc.New(c.OIDC)
		if err != nil {
			return err
		}
		s.config.VerifyJWT = s.oidc.Verify
	}

	if c.Secrets == "" && c.Certs != "" {
		c.Secrets = filepath.Join(c.Certs, pki.SecretsKeyFile)
	}
	if c.Secrets == "" {
		return nil
	}

	key, err := textfile.Read(c.Secrets)
	if err != nil {
		return dfs.Errorf(dfs.InvalidArgument, "read the secrets key", "", "%v: copy it from another master, or for "+
			"a new cluster make it with 'openssl rand -base64 32'", err)
	}

	s.config.Secrets, err = security.NewSealer(key)
	return dfs.Wrap(err, "read the secrets key", c.Secrets)
}

func (s *serverSecurity) deny(p *security.Principal, peer, op string, err error) {
	s.audit.Record(context.Background(),
		security.Event{Kind: security.Denial, Principal: p, Peer: peer, Op: op, Err: err})
}

func (s *serverSecurity) problems() []string {
	problems := s.Problems()
	if s.file.Err() != nil {
		problems = append(problems, s.file.Err().Error())
	}
	if s.oidc != nil && s.oidc.Err() != nil {
		problems = append(problems, s.oidc.Err().Error())
	}
	return problems
}

// superuser returns the user, besides root, that bypasses permission checks. With TLS there is
// none, because the account that happens to run a master means nothing on other machines.
func (s *serverSecurity) superuser() (name, group string) {
	if s.UsesTLS() {
		return "root", "root"
	}
	return processUser()
}

// allowedStores returns the under stores that a master may open. Without TLS, only root and the
// master's own account can mount, and they can read its files anyway.
func allowedStores(cfg *config.Config) drivers.AllowList {
	allowed := drivers.AllowList(cfg.Security.Mounts)
	if len(allowed) == 0 && cfg.Security.Certs == "" {
		return nil
	} else if len(allowed) == 0 {
		allowed = drivers.RemoteStores
	}

	if root := cfg.Master.Root.URI; root != "" {
		allowed = append(slices.Clone(allowed), root)
	}
	if endpoint := rootOptions(cfg.Master.Root.URI)["endpoint"]; endpoint != "" {
		allowed = append(allowed, endpoint)
	}
	return allowed
}

// rootOptions returns the options of the root under store. It cannot be given credentials, so
// configuring it implies the use of the servers' own. Like any store with credentials, it then
// starts private. The endpoint that belongs to the master's credentials becomes an option, so that
// all servers use it.
func rootOptions(uri string) map[string]string {
	if !drivers.UsesServerCredentials(uri, nil) {
		return nil
	}

	options := map[string]string{ufs.OptionServerAuth: "true"}
	if scheme, _, _ := ufs.SplitURI(uri); scheme == "s3" {
		_ = s3.AddUserEndpoint(context.Background(), options) // Opening the store reports a bad configuration.
	}
	return options
}

// raftAuthenticator implements raftjournal.Authenticator.
type raftAuthenticator struct {
	*serverSecurity
	master atomic.Pointer[master.Master] // nil until the journal has been replayed
}

// Accept implements raftjournal.Authenticator.
func (a *raftAuthenticator) Accept(raw net.Conn) (net.Conn, error) {
	conn, p, err := a.AcceptMaster(raw)
	if err == nil {
		err = a.admit(p)
	}

	// Masters detect each other's death with connections that send nothing. Those are not attempts
	// to authenticate.
	if conn != nil && security.IsDenial(err) {
		if n, _ := conn.Read(make([]byte, 1)); n > 0 {
			a.deny(p.Principal, raw.RemoteAddr().String(), "Raft", err)
		}
	}
	return &memberConn{conn, a, p}, err
}

// Connect implements raftjournal.Authenticator.
func (a *raftAuthenticator) Connect(ctx context.Context, raw net.Conn) (net.Conn, error) {
	conn, p, err := a.ConnectMaster(ctx, raw)
	return &memberConn{conn, a, p}, err
}

// admit returns an error if a master's certificate has expired or is revoked, or if its CA is no
// longer trusted.
func (a *raftAuthenticator) admit(p transport.Member) error {
	if m := a.master.Load(); m != nil && p.Principal != nil {
		return cmp.Or(m.Admit(context.Background(), p.Principal), p.Recheck())
	}
	return nil
}

// memberConn is a Raft connection that fails once the other master's certificate is no longer
// valid. Raft then connects again, which succeeds if the certificate has been replaced.
type memberConn struct {
	net.Conn
	a      *raftAuthenticator
	member transport.Member
}

// Read implements net.Conn.
func (c *memberConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if refusal := c.a.admit(c.member); refusal != nil {
		return 0, refusal
	}
	return n, err
}
