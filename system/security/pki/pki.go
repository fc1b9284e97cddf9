// Package pki issues and reads the X.509 certificates of a cluster.
//
// A certificate names its holder in one URI subject alternative name, as SPIFFE does:
//
//	spiffe://CLUSTER/ROLE/NAME
//
// The organizations in its subject are a user's groups, as in Kubernetes. Host names are not
// checked, so a server keeps its certificate when its address changes.
package pki

import (
	"cmp"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"io/fs"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/statedir"
	"github.com/forebay/forebay/system/host/textfile"
	"github.com/forebay/forebay/system/host/trust"
	"github.com/forebay/forebay/system/security"
)

// The files in a certificate directory. The first three are named as in a Kubernetes TLS secret.
const (
	CAFile         = "ca.crt"
	CertFile       = "tls.crt"
	KeyFile        = "tls.key"
	SecretsKeyFile = "secrets.key" // only for masters and the CA
	CAKeyFile      = "ca.key"      // only for the CA
)

const (
	scheme     = "spiffe"
	caLifetime = 10 * 365 * 24 * time.Hour
	// backdate makes a new certificate valid on machines whose clocks are behind.
	backdate = time.Hour
)

var (
	validCluster = regexp.MustCompile(`^[a-z0-9][a-z0-9._-]{0,62}$`)
	validName    = regexp.MustCompile(`^[A-Za-z0-9_][A-Za-z0-9_.@-]{0,63}$`)
)

// Name returns the cluster and the principal that a certificate names. It does not verify the
// certificate. It returns Unauthenticated if there is not exactly one such name.
func Name(cert *x509.Certificate) (cluster string, p *security.Principal, err error) {
	if len(cert.URIs) == 1 && cert.URIs[0].Scheme == scheme {
		role, name, _ := strings.Cut(strings.TrimPrefix(cert.URIs[0].Path, "/"), "/")
		if r := security.ParseRole(role); r != 0 && validName.MatchString(name) {
			p = security.NewPrincipal(r, name, cert.Subject.Organization...)
			p.Serial = cert.SerialNumber.Text(16)
			p.Expires = cert.NotAfter
			return cert.URIs[0].Host, p, nil
		}
	}

	return "", nil, security.Refuse("the certificate of %.64q needs exactly one URI name of the form "+
		"spiffe://CLUSTER/ROLE/NAME", cert.Subject.CommonName)
}

// ClusterOf returns the cluster that a CA's certificate names, or "" for an outside CA.
func ClusterOf(ca *x509.Certificate) string {
	if len(ca.URIs) == 1 && ca.URIs[0].Scheme == scheme {
		return ca.URIs[0].Host
	}
	return ""
}

// ParseCertificates returns the certificates in PEM text, or an error if there are none.
func ParseCertificates(text []byte) (certs []*x509.Certificate, err error) {
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != "CERTIFICATE" {
			continue
		}
		cert, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, err
		}
		certs = append(certs, cert)
	}

	if len(certs) == 0 {
		return nil, errors.New("it has no PEM certificate")
	}
	return certs, nil
}

// CA is a cluster's certificate authority.
type CA struct {
	Cluster string
	dir     string
	cert    *x509.Certificate
	key     crypto.PrivateKey
}

// Init creates a CA and a secrets key in dir. If cluster is empty, it chooses a random ID. It
// returns AlreadyExists instead of replacing a CA.
func Init(dir, cluster string) (*CA, error) {
	const op = "create a CA"
	if cluster == "" {
		cluster = strings.ToLower(rand.Text()[:16])
	} else if !validCluster.MatchString(cluster) {
		return nil, dfs.Errorf(dfs.InvalidArgument, op, dir,
			"the cluster ID %q must consist of up to 63 lowercase letters, digits, dots and hyphens", cluster)
	}

	if err := trust.MakeDir(dir, 0o700); err != nil {
		return nil, fileError(op, dir, err)
	}

	for _, name := range []string{CAKeyFile, CAFile} {
		if _, err := os.Stat(filepath.Join(dir, name)); err == nil {
			return nil, dfs.Errorf(dfs.AlreadyExists, op, dir,
				"it already has %s: issue certificates with 'forebay auth cert', or choose another directory", name)
		}
	}

	now := time.Now()
	cert, key, err := create(&x509.Certificate{
		Subject: pkix.Name{CommonName: "Forebay CA " + cluster}, URIs: []*url.URL{{Scheme: scheme, Host: cluster}},
		NotBefore: now.Add(-backdate), NotAfter: now.Add(caLifetime),
		IsCA: true, MaxPathLenZero: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}, nil)
	if err == nil {
		err = CreateSecretsKey(filepath.Join(dir, SecretsKeyFile))
	}
	if err == nil {
		err = errors.Join(writeFile(filepath.Join(dir, CAKeyFile), key), writeFile(filepath.Join(dir, CAFile), cert))
	}
	if err != nil {
		return nil, fileError(op, dir, err)
	}
	return Open(dir)
}

// CreateSecretsKey writes a new key for security.NewSealer to path, unless that file exists.
func CreateSecretsKey(path string) error {
	if _, err := os.Stat(path); err == nil {
		return nil
	}
	key := make([]byte, security.SecretsKeyBytes)
	rand.Read(key)

	// A link never replaces the key of another master that is starting too.
	err := installFile(path, []byte(base64.StdEncoding.EncodeToString(key)+"\n"), os.Link)
	if errors.Is(err, fs.ErrExist) {
		return nil
	}
	return err
}

// Open reads the CA that Init created in dir.
func Open(dir string) (*CA, error) {
	if err := trust.CheckDir(dir); err != nil {
		return nil, fileError("read the CA", dir, err)
	}

	pair, err := readKeyPair(filepath.Join(dir, CAFile), filepath.Join(dir, CAKeyFile))
	if err != nil {
		return nil, dfs.Errorf(dfs.InvalidArgument, "read the CA", dir,
			"%v: give the directory that 'forebay auth init' created", err)
	}
	return &CA{ClusterOf(pair.Leaf), dir, pair.Leaf, pair.PrivateKey}, nil
}

func readKeyPair(certFile, keyFile string) (tls.Certificate, error) {
	cert, certErr := textfile.Read(certFile)
	key, keyErr := textfile.Read(keyFile)
	if err := cmp.Or(certErr, keyErr); err != nil {
		return tls.Certificate{}, err
	}
	return tls.X509KeyPair(cert, key)
}

// Request describes a certificate.
type Request struct {
	Principal string   // "ROLE/NAME"
	Groups    []string // of a user
	Hosts     []string // names or addresses for HTTPS clients, which do not know SPIFFE names
	Expires   time.Time
}

// Check returns InvalidArgument unless r.Principal is valid.
func (r Request) Check() error {
	const op = "issue a certificate"
	role, name, _ := strings.Cut(r.Principal, "/")
	if security.ParseRole(role) == 0 || !validName.MatchString(name) {
		return dfs.Errorf(dfs.InvalidArgument, op, r.Principal, "want ROLE/NAME, where ROLE is master, worker, "+
			"gateway, admin or user, and NAME has up to 64 letters, digits and the characters _.@-")
	} else if r.Principal == "user/root" {
		return dfs.Errorf(dfs.InvalidArgument, op, r.Principal, "root is the superuser: use admin/NAME")
	}
	return nil
}

// Issue writes a new key and certificate to dir, with the other files that their holder needs. It
// replaces existing ones atomically, so dir may be in use. It returns the holder.
func (ca *CA) Issue(dir string, r Request) (*security.Principal, error) {
	const op = "issue a certificate"
	if err := r.Check(); err != nil {
		return nil, err
	}

	if err := trust.MakeDir(dir, 0o700); err != nil {
		return nil, fileError(op, dir, err)
	}

	roleName, name, _ := strings.Cut(r.Principal, "/")
	template := &x509.Certificate{
		Subject:   pkix.Name{CommonName: name, Organization: r.Groups},
		URIs:      []*url.URL{{Scheme: scheme, Host: ca.Cluster, Path: "/" + r.Principal}},
		NotBefore: time.Now().Add(-backdate), NotAfter: r.Expires, BasicConstraintsValid: true,
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}

	if r.Expires.After(ca.cert.NotAfter) {
		template.NotAfter = ca.cert.NotAfter
	}

	role := security.ParseRole(roleName)
	copied := []string{CAFile}
	if role&(security.Master|security.Worker|security.Gateway) != 0 {
		template.ExtKeyUsage = append(template.ExtKeyUsage, x509.ExtKeyUsageServerAuth)
	}
	if role == security.Master {
		copied = append(copied, SecretsKeyFile)
	}

	for _, host := range r.Hosts {
		if ip := net.ParseIP(host); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, host)
		}
	}

	cert, key, err := create(template, ca)
	for _, name := range copied {
		var content []byte
		if err == nil {
			content, err = os.ReadFile(filepath.Join(ca.dir, name))
		}
		if err == nil {
			err = writeFile(filepath.Join(dir, name), content)
		}
	}

	if err == nil {
		err = errors.Join(writeFile(filepath.Join(dir, KeyFile), key), writeFile(filepath.Join(dir, CertFile), cert))
	}
	if err != nil {
		return nil, fileError(op, dir, err)
	}

	issued, err := ParseCertificates(cert)
	if err != nil {
		return nil, err
	}

	_, p, err := Name(issued[0])
	return p, err
}

// create returns a new certificate and its key as PEM. If ca is nil, it is self-signed.
func create(template *x509.Certificate, ca *CA) (certPEM, keyPEM []byte, err error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, err
	}

	if ca == nil {
		ca = &CA{cert: template, key: key}
	}

	cert, err := x509.CreateCertificate(rand.Reader, template, ca.cert, key.Public(), ca.key)
	if err != nil {
		return nil, nil, err
	}

	encoded, err := x509.MarshalPKCS8PrivateKey(key)
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}),
		pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: encoded}), err
}

// writeFile atomically replaces a file with one that only its owner can read.
func writeFile(path string, content []byte) error { return installFile(path, content, os.Rename) }

// installFile is like writeFile, and calls install to give the complete file its name.
func installFile(path string, content []byte, install func(temporary, path string) error) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	statedir.MarkFiles(filepath.Dir(path))

	f, err := os.CreateTemp(filepath.Dir(path), ".new-*")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())

	_, err = f.Write(content)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := install(f.Name(), path); err != nil {
		return err
	}

	dir, err := os.Open(filepath.Dir(path))
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

func fileError(op, dir string, err error) error {
	kind := dfs.InvalidArgument
	if errors.Is(err, fs.ErrPermission) {
		kind = dfs.PermissionDenied
	}
	return dfs.Errorf(kind, op, dir, "%v", err)
}
