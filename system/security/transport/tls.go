package transport

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"slices"

	"github.com/forebay/forebay/system/security"
	"github.com/forebay/forebay/system/security/pki"
)

// certificates is the content of a certificate directory. It is immutable.
type certificates struct {
	roots    *x509.CertPool
	cluster  string
	pair     tls.Certificate     // empty without a certificate
	own      *security.Principal // nil without a certificate
	expiring *x509.Certificate   // the result of firstToExpire; nil if own is
}

func openCertificates(cfg Config) (*Reloader[*certificates], error) {
	ca := filepath.Join(cfg.Dir, pki.CAFile)
	return NewReloader(func(files [][]byte) (*certificates, error) {
		authorities, err := pki.ParseCertificates(files[0])
		if err != nil {
			return nil, fmt.Errorf("%s: %w", ca, err)
		}

		c := &certificates{roots: x509.NewCertPool(), cluster: pki.ClusterOf(authorities[0])}
		for _, cert := range authorities {
			c.roots.AddCert(cert)
		}

		if files[1] != nil || files[2] != nil {
			c.pair, err = tls.X509KeyPair(files[1], files[2])
			if err == nil {
				c.cluster, c.own, err = pki.Name(c.pair.Leaf)
			}
			if err != nil {
				return nil, fmt.Errorf("%s and %s in %s: %w", pki.CertFile, pki.KeyFile, cfg.Dir, err)
			}
			c.expiring = c.firstToExpire()
		}

		if cfg.Cluster != "" {
			c.cluster = cfg.Cluster
		} else if c.cluster == "" {
			return nil, fmt.Errorf("%s does not name a cluster: set security.cluster", ca)
		}
		return c, nil
	}, ca, filepath.Join(cfg.Dir, pki.CertFile), filepath.Join(cfg.Dir, pki.KeyFile))
}

// verify returns the holder of a certificate chain, if the cluster's CA has issued it for usage.
func (c *certificates) verify(chain []*x509.Certificate, usage x509.ExtKeyUsage) (*security.Principal, error) {
	if len(chain) == 0 {
		return nil, security.ErrNoCredential
	}

	cluster, p, err := pki.Name(chain[0])
	if err != nil {
		return nil, err
	} else if cluster != c.cluster {
		return nil, security.Refuse("the certificate of %v belongs to cluster %.64q, not to %q: check --certs and "+
			"the masters' addresses", p, cluster, c.cluster)
	}

	options := x509.VerifyOptions{
		Roots: c.roots, Intermediates: x509.NewCertPool(), KeyUsages: []x509.ExtKeyUsage{usage},
	}
	for _, cert := range chain[1:] {
		options.Intermediates.AddCert(cert)
	}

	if _, err := chain[0].Verify(options); err != nil {
		return nil, security.Refuse("the certificate of %v is not valid (%v): replace it, or check ca.crt and the "+
			"clocks", p, err)
	}
	return p, nil
}

// verifyOwn returns the error with which a peer would refuse this process's certificate.
func (c *certificates) verifyOwn() error {
	var chain []*x509.Certificate
	for _, der := range c.pair.Certificate {
		cert, err := x509.ParseCertificate(der)
		if err != nil {
			return err
		}
		chain = append(chain, cert)
	}

	_, err := c.verify(chain, x509.ExtKeyUsageClientAuth)
	if err == nil && c.own.Has(security.Master|security.Worker) {
		_, err = c.verify(chain, x509.ExtKeyUsageServerAuth)
	}
	return err
}

// firstToExpire returns the certificate whose expiry ends the validity of this process's own: that
// one, an intermediate or the CA's. If several chains are valid, the longest-lived one counts.
func (c *certificates) firstToExpire() *x509.Certificate {
	options := x509.VerifyOptions{
		Roots: c.roots, Intermediates: x509.NewCertPool(), KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny},
	}
	for _, der := range c.pair.Certificate[1:] {
		if cert, err := x509.ParseCertificate(der); err == nil {
			options.Intermediates.AddCert(cert)
		}
	}

	chains, err := c.pair.Leaf.Verify(options)
	if err != nil { // verifyOwn reports it.
		return c.pair.Leaf
	}

	byExpiry := func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) }
	var firsts []*x509.Certificate
	for _, chain := range chains {
		firsts = append(firsts, slices.MinFunc(chain, byExpiry))
	}
	return slices.MaxFunc(firsts, byExpiry)
}

// HTTPSConfig returns the configuration of an HTTPS server with the process's certificate. The
// process must use TLS.
func (t *Transport) HTTPSConfig() *tls.Config {
	return &tls.Config{GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
		return &t.certs.Get().pair, nil
	}}
}

// tlsConfig returns the settings that both ends share.
func tlsConfig() *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13, NextProtos: []string{"h2"}, SessionTicketsDisabled: true,
		DynamicRecordSizingDisabled: true,
	}
}

// connectTLS performs a client's handshake. It succeeds only with a server of the cluster.
func (t *Transport) connectTLS(ctx context.Context, raw net.Conn) (net.Conn, *connInfo, error) {
	c := t.certs.Reload()
	info := &connInfo{}
	cfg := tlsConfig()
	cfg.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &c.pair, nil }
	cfg.InsecureSkipVerify = true // VerifyConnection checks the cluster and role instead of a host name.

	cfg.VerifyConnection = func(s tls.ConnectionState) (err error) {
		info.principal, err = c.verify(s.PeerCertificates, x509.ExtKeyUsageServerAuth)
		if err != nil {
			return fmt.Errorf("the server is not trusted: %w", err)
		}
		info.chain, info.usage = s.PeerCertificates, x509.ExtKeyUsageServerAuth
		info.verified.Store(c)
		return info.principal.Require(security.Master|security.Worker, "serve the cluster")
	}

	conn := tls.Client(raw, cfg)
	err := conn.HandshakeContext(ctx)
	if _, plain := errors.AsType[tls.RecordHeaderError](err); plain {
		err = errors.New("the server does not use TLS: omit --certs, or start the server with it")
	}
	return conn, info, err
}

// tlsRecordHandshake is the first byte that a TLS client sends.
const tlsRecordHandshake = 0x16

// acceptTLS performs a server's handshake. If the client has an invalid certificate or does not
// speak TLS, it returns the connection with connInfo.err, so that the client can be told why it is
// refused.
func (t *Transport) acceptTLS(raw net.Conn) (net.Conn, *connInfo, error) {
	peeked := peekedConn{raw, bufio.NewReaderSize(raw, 16)}
	if first, err := peeked.reader.Peek(1); err != nil {
		return nil, nil, io.EOF // Health checks connect without sending anything.
	} else if first[0] != tlsRecordHandshake {
		return peeked, &connInfo{err: security.Refuse(
			"this cluster requires TLS: give --certs a directory from 'forebay auth cert'")}, nil
	}

	c := t.certs.Reload()
	info := &connInfo{}
	cfg := tlsConfig()
	cfg.Certificates, cfg.ClientAuth = []tls.Certificate{c.pair}, tls.RequestClientCert
	conn := tls.Server(peeked, cfg)
	if err := conn.Handshake(); err != nil {
		return nil, nil, err
	}

	info.chain = conn.ConnectionState().PeerCertificates
	info.usage = x509.ExtKeyUsageClientAuth
	info.principal, info.err = c.verify(info.chain, info.usage)
	info.verified.Store(c)
	return conn, info, nil
}

// peekedConn is a connection whose first bytes have been buffered.
type peekedConn struct {
	net.Conn
	reader *bufio.Reader
}

func (c peekedConn) Read(p []byte) (int, error) { return c.reader.Read(p) }
