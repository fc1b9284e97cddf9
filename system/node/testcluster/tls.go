package testcluster

import (
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/security/pki"
	"github.com/forebay/forebay/system/security/transport"
)

// adminPrincipal is the holder of the certificate that the Cluster's own clients use.
const adminPrincipal = "admin/test"

// createCA creates the cluster's CA, unless Dir has one, and makes c.h an admin's host.
func (c *Cluster) createCA() (err error) {
	dir := filepath.Join(c.cfg.Dir, "ca")
	c.ca, err = pki.Open(dir)
	if err != nil {
		c.ca, err = pki.Init(dir, "")
		if err != nil {
			return err
		}
	}

	certs, err := c.Certs(adminPrincipal)
	if err != nil {
		return err
	}

	t, err := transport.Open(transport.Config{Dir: certs})
	if err == nil {
		c.h = t.Host(c.h)
	}
	return err
}

// CA returns the cluster's certificate authority, or nil without TLS.
func (c *Cluster) CA() *pki.CA { return c.ca }

// Host returns a host whose connections are an admin's.
func (c *Cluster) Host() host.Host { return c.h }

// Certs returns the certificate directory of a principal ("ROLE/NAME"), and creates it on first
// use. The cluster must use TLS.
func (c *Cluster) Certs(principal string) (dir string, err error) {
	dir = c.certsDir(principal)
	if _, err := os.Stat(dir); err == nil {
		return dir, nil
	}
	_, err = c.ca.Issue(dir, pki.Request{Principal: principal, Expires: time.Now().Add(30 * 24 * time.Hour)})
	return dir, err
}

func (c *Cluster) certsDir(principal string) string {
	return filepath.Join(c.cfg.Dir, "certs", principal)
}

// CLI returns the beginning of a command line that runs the forebay command as an admin.
func (c *Cluster) CLI() []string {
	args := []string{c.cfg.Binary, "--master", strings.Join(c.Masters(), ",")}
	if c.cfg.TLS {
		args = append(args, "--certs", c.certsDir(adminPrincipal))
	}
	return args
}

// securityEnv returns the environment variables that secure a node.
func (c *Cluster) securityEnv(n *Node) ([]string, error) {
	if !c.cfg.TLS {
		return nil, nil
	}

	role := n.Role
	if role == "mount" {
		role = "gateway"
	}

	dir, err := c.Certs(role + "/" + n.Name)
	return []string{
		"FOREBAY_CERTS=" + dir, "FOREBAY_SECURITY_AUDIT=" + filepath.Join(c.cfg.Dir, "audit"),
		"FOREBAY_SECURITY_MOUNTS=" + c.cfg.Dir,
	}, err
}
