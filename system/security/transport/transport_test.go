package transport

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/security"
	"github.com/forebay/forebay/system/security/pki"
	"github.com/forebay/forebay/system/testenv"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// TestReload checks that a half-replaced certificate is reported but not used, and that one near
// its expiry is reported.
func TestReload(t *testing.T) { testenv.Virtual(t, testReload) }

func testReload(t *testing.T) {
	ca := must(pki.Init(t.TempDir(), ""))
	live := t.TempDir()
	next := t.TempDir()
	first := must(ca.Issue(live, pki.Request{Principal: "worker/w", Expires: time.Now().Add(time.Minute)}))
	second := must(ca.Issue(next, pki.Request{Principal: "worker/w", Expires: time.Now().Add(time.Hour)}))
	if _, err := OpenServer(Config{Dir: live}, security.Master, nil); err == nil {
		t.Error("a master starts with a worker's certificate")
	}

	tr := must(OpenServer(Config{Dir: live}, security.Worker, nil))
	for _, step := range []struct{ replace, problem, serial string }{
		{"", "expires at", first.Serial},
		{pki.CertFile, "previous certificate is still in use", first.Serial},
		{pki.KeyFile, "", second.Serial},
	} {
		if step.replace != "" {
			must(0, os.Rename(filepath.Join(next, step.replace), filepath.Join(live, step.replace)))
		}
		problems := strings.Join(tr.Problems(), "\n")
		if !strings.Contains(problems, step.problem) || (step.problem == "" && problems != "") ||
			tr.Own().Serial != step.serial {
			t.Errorf("after replacing %q: serial %s, problems %q", step.replace, tr.Own().Serial, problems)
		}
	}
}

// TestExpiryOfCA checks a CA that expires before the certificate that it has issued.
func TestExpiryOfCA(t *testing.T) { testenv.Virtual(t, testExpiryOfCA) }

func testExpiryOfCA(t *testing.T) {
	caDir, live := t.TempDir(), t.TempDir()
	ca := must(pki.Init(caDir, ""))
	must(ca.Issue(live, pki.Request{Principal: "worker/w", Expires: time.Now().Add(1000 * time.Hour)}))
	tr := must(OpenServer(Config{Dir: live}, security.Worker, nil))

	root := must(tls.LoadX509KeyPair(filepath.Join(caDir, pki.CAFile), filepath.Join(caDir, pki.CAKeyFile)))
	trust := func(expiries ...time.Time) {
		var bundle []byte
		for _, root.Leaf.NotAfter = range expiries {
			der := must(x509.CreateCertificate(rand.Reader, root.Leaf, root.Leaf, root.Leaf.PublicKey, root.PrivateKey))
			bundle = append(bundle, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})...)
		}
		must(0, os.WriteFile(filepath.Join(live, pki.CAFile), bundle, 0o600))
	}

	soon := time.Now().Add(time.Hour).Truncate(time.Second)
	trust(soon)
	if p := tr.Problems(); len(p) != 1 || !strings.Contains(p[0], "renew the CA") || !tr.Expiry().Equal(soon) {
		t.Errorf("before the expiry at %v, the problems are %q", tr.Expiry(), p)
	}

	trust(soon, soon.AddDate(1, 0, 0))
	if p := tr.Problems(); len(p) > 0 || tr.Ready() != nil {
		t.Errorf("with the renewed CA beside the old, the problems are %q, and Ready returns %v", p, tr.Ready())
	}

	trust(time.Now().Add(-2 * time.Second))
	if tr.Ready() == nil {
		t.Error("the process is ready with an expired CA")
	}
}
