package pki

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/security"
	"github.com/forebay/forebay/system/testenv"
)

// TestIssue checks that a CA is never replaced, that names cannot escape the output directory, and
// that only masters get the secrets key.
func TestIssue(t *testing.T) { testenv.Virtual(t, testIssue) }

func testIssue(t *testing.T) {
	dir := t.TempDir()
	ca, err := Init(dir, "test")
	if err != nil {
		t.Fatal(err)
	}

	if _, err := Init(dir, "test"); !dfs.IsKind(err, dfs.AlreadyExists) {
		t.Errorf("a second Init: %v", err)
	}

	for _, name := range []string{"alice", "user/", "user/..", "user/a/b", "owner/a", "user/root"} {
		if _, err := ca.Issue(t.TempDir(), Request{Principal: name}); !dfs.IsKind(err, dfs.InvalidArgument) {
			t.Errorf("%q: %v", name, err)
		}
	}

	for _, name := range []string{"master/m", "worker/w", "gateway/g", "admin/a", "user/u@example.com"} {
		out := t.TempDir()
		p, err := ca.Issue(out, Request{Principal: name, Groups: []string{"g"}, Expires: time.Now().Add(time.Hour)})
		if err != nil || p.String() != name || len(p.Groups) != 1 {
			t.Fatalf("%s: %+v, %v", name, p, err)
		}
		if _, err := os.Stat(filepath.Join(out, SecretsKeyFile)); (err == nil) != p.Has(security.Master) {
			t.Errorf("%s and the secrets key: %v", name, err)
		}
	}
}

// FuzzName checks that any certificate names either one role or none.
func FuzzName(f *testing.F) {
	dir := f.TempDir()
	ca, err := Init(dir, "")
	if err == nil {
		_, err = ca.Issue(dir, Request{Principal: "user/alice", Expires: time.Date(2100, 1, 1, 0, 0, 0, 0, time.UTC)})
	}
	if err != nil {
		f.Fatal(err)
	}

	for _, name := range []string{CAFile, CertFile} {
		text, _ := os.ReadFile(filepath.Join(dir, name))
		f.Add(text)
	}

	f.Fuzz(func(t *testing.T, text []byte) {
		certs, _ := ParseCertificates(text)
		for _, cert := range certs {
			if _, p, err := Name(cert); err == nil && security.ParseRole(p.Role.String()) != p.Role {
				t.Errorf("%v names %v", cert.URIs, p)
			}
		}
	})
}

// TestIssueRefusesOpenDir checks that keys are not written where other users could redirect them.
func TestIssueRefusesOpenDir(t *testing.T) { testenv.Virtual(t, testIssueRefusesOpenDir) }

func testIssueRefusesOpenDir(t *testing.T) {
	ca, err := Init(t.TempDir(), "test")
	if err != nil {
		t.Fatal(err)
	}

	out := t.TempDir()
	if err := os.Chmod(out, 0o777); err != nil {
		t.Fatal(err)
	}

	_, err = ca.Issue(filepath.Join(out, "master/m"), Request{Principal: "master/m", Expires: time.Now()})
	if written, _ := os.ReadDir(out); err == nil || len(written) > 0 {
		t.Errorf("error %v, and %v written", err, written)
	}
}
