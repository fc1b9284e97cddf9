//go:build e2e

package integration_test

import (
	"cmp"
	"crypto/rand"
	"crypto/rsa"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"github.com/coreos/go-oidc/v3/oidc/oidctest"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/security/transport"
)

// TestOIDC uses a Kubernetes-style token with the client and with the REST API, and replaces it
// while the client runs.
func TestOIDC(t *testing.T) {
	group := strconv.Itoa(cmp.Or(os.Getegid(), 4242)) // Only root can give a directory to any group.
	key, _ := rsa.GenerateKey(rand.Reader, 2048)
	otherKey, _ := rsa.GenerateKey(rand.Reader, 2048)
	handler := &oidctest.Server{PublicKeys: []oidctest.PublicKey{{
		PublicKey: key.Public(), KeyID: "1", Algorithm: "RS256",
	}}}
	issuer := httptest.NewTLSServer(handler)
	defer issuer.Close()

	handler.SetIssuer(issuer.URL)
	ca, file := filepath.Join(t.TempDir(), "ca"), filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(ca, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: issuer.Certificate().Raw}),
		0o600); err != nil {
		t.Fatal(err)
	}

	f := startTLS(t, "FOREBAY_SECURITY_OIDC_ISSUER="+issuer.URL, "FOREBAY_SECURITY_OIDC_CA="+ca,
		"FOREBAY_SECURITY_OIDC_PREFIX=")
	const subject = "system:serviceaccount:ml:trainer"
	sign := func(key *rsa.PrivateKey, name string, value any) string {
		claims := map[string]any{
			"iss": issuer.URL, "aud": "forebay", "sub": subject, "exp": time.Now().Add(time.Hour).Unix(),
			"groups": []string{group},
		}
		claims[name] = value
		text, _ := json.Marshal(claims)
		return oidctest.SignIDToken(key, "1", "RS256", string(text))
	}

	for what, token := range map[string]string{
		"another key":      sign(otherKey, "aud", "forebay"),
		"another audience": sign(key, "aud", "kubernetes"),
		"another issuer":   sign(key, "iss", "https://example.com"),
		"a past expiry":    sign(key, "exp", time.Now().Add(-time.Minute).Unix()),
		"the name root":    sign(key, "sub", "root"),
	} {
		c := f.client(f.hostWith(transport.Config{Dir: f.caOnly(), Token: token}))
		f.refused("use a JWT with "+what, "Metadata/", func() error { return failure(c.Stat(f.ctx, "/")) })
	}

	f.ok(f.root.Mkdir(f.ctx, "/ml"))
	f.ok(f.root.SetAttr(f.ctx, "/ml", client.Attributes{Group: &group, Mode: new(uint32(0o770))}))
	expiry := time.Now().Add(5 * time.Second)
	f.ok(os.WriteFile(file, []byte(sign(key, "exp", expiry.Unix())), 0o600))
	c, err := client.Dial(f.ctx, f.masters, func(c *client.Config) {
		c.Credentials = client.Credentials{Dir: f.caOnly(), TokenFile: file}
	})
	f.ok(err)
	defer c.Close()

	valid := sign(key, "aud", "forebay")
	for i := 0; time.Since(expiry) < 2*time.Second; i++ {
		f.ok(c.WriteFile(f.ctx, fmt.Sprint("/ml/", i), []byte("data")))
		f.ok(os.WriteFile(file, []byte(valid), 0o600))
	}

	if owner := f.status(f.root, "/ml/0").Owner; owner != subject {
		t.Errorf("the file belongs to %q", owner)
	}

	gateway, err := f.cluster.Gateway(f.ctx, "g1")
	f.ok(err)

	for token, want := range map[string]int{valid: 200, sign(otherKey, "aud", "forebay"): 401} {
		request, _ := http.NewRequestWithContext(f.ctx, "GET", "http://"+gateway.REST+"/api/v1/entries?path=/ml", nil)
		request.Header.Set("Authorization", "Bearer "+token)
		response, err := http.DefaultClient.Do(request)
		f.ok(err)
		f.ok(response.Body.Close())
		if response.StatusCode != want {
			t.Errorf("the REST API responds with %d, want %d", response.StatusCode, want)
		}
	}
}
