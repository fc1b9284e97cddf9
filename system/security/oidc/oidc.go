// Package oidc verifies the ID tokens of an OpenID Connect issuer, such as the service account
// tokens of Kubernetes. Only masters use it.
package oidc

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"sync"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/time/rate"

	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/textfile"
	"github.com/forebay/forebay/system/security"
)

const (
	requestTimeout = 5 * time.Second
	// The library fetches the issuer's keys for every token with an unknown key, so these limit
	// the requests that forged tokens can cause.
	requestsPerSecond = 2
	requestBurst      = 4
)

// Verifier verifies the tokens of one issuer. It is safe for concurrent use.
type Verifier struct {
	cfg    config.OIDC
	client *http.Client

	mu       sync.Mutex
	verifier *oidc.IDTokenVerifier // nil until the issuer has answered
	failure  error                 // of the last request to the issuer
}

// New returns a Verifier without contacting the issuer. It returns InvalidArgument if cfg.CA cannot
// be read.
func New(cfg config.OIDC) (*Verifier, error) {
	transport := http.DefaultTransport.(*http.Transport).Clone()
	if cfg.CA != "" {
		roots := x509.NewCertPool()
		if text, _ := textfile.Read(cfg.CA); !roots.AppendCertsFromPEM(text) {
			return nil, dfs.Errorf(dfs.InvalidArgument, "read security.oidc.ca", cfg.CA,
				"want a readable file with PEM certificates")
		}
		transport.TLSClientConfig = &tls.Config{RootCAs: roots}
	}

	v := &Verifier{cfg: cfg}
	v.client = &http.Client{
		Timeout:   requestTimeout,
		Transport: issuerTransport{v, transport, rate.NewLimiter(requestsPerSecond, requestBurst)},
	}
	return v, nil
}

// issuerTransport paces the requests to the issuer, and records their outcome.
type issuerTransport struct {
	v       *Verifier
	base    http.RoundTripper
	limiter *rate.Limiter
}

// RoundTrip implements http.RoundTripper.
func (t issuerTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if err := t.limiter.Wait(r.Context()); err != nil {
		return nil, err
	}
	response, err := t.base.RoundTrip(r)
	t.v.mu.Lock()
	defer t.v.mu.Unlock()
	t.v.failure = err
	return response, err
}

// Err returns why the issuer could not be used at the last attempt, or nil.
func (v *Verifier) Err() error {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.failure == nil {
		return nil
	}
	return dfs.Errorf(dfs.Unavailable, "contact the OIDC issuer", v.cfg.Issuer,
		"%v: check security.oidc.issuer and security.oidc.ca", v.failure)
}

// discover returns the verifier for the issuer's keys, and locates them on first use.
func (v *Verifier) discover(ctx context.Context) (*oidc.IDTokenVerifier, error) {
	v.mu.Lock()
	verifier := v.verifier
	v.mu.Unlock()

	if verifier != nil {
		return verifier, nil
	}

	provider, err := oidc.NewProvider(oidc.ClientContext(ctx, v.client), v.cfg.Issuer)
	v.mu.Lock()
	defer v.mu.Unlock()

	v.failure = err
	if err == nil {
		v.verifier = provider.Verifier(&oidc.Config{ClientID: v.cfg.Audience})
	}
	return v.verifier, err
}

// Verify returns the user that a token names. It returns Unauthenticated for an invalid token, and
// Unavailable if the issuer cannot be reached.
func (v *Verifier) Verify(ctx context.Context, token string) (*security.Principal, error) {
	verifier, err := v.discover(ctx)
	var verified *oidc.IDToken
	if err == nil {
		verified, err = verifier.Verify(ctx, token)
	}

	var claims map[string]any
	if err == nil {
		err = verified.Claims(&claims)
	}

	if err != nil {
		if unreachable := v.Err(); unreachable != nil {
			return nil, unreachable
		}
		return nil, security.Refuse("the JWT is not valid: %.200s", err.Error())
	}

	name, _ := claims[v.cfg.User].(string)
	if name == "" || len(name) > dfs.MaxNameBytes {
		return nil, security.Refuse("the JWT has no usable claim %q: check security.oidc.user", v.cfg.User)
	} else if v.cfg.User == "email" && claims["email_verified"] != true {
		return nil, security.Refuse("the JWT's email address is not verified")
	}

	p := security.NewPrincipal(security.User, v.cfg.Prefix+name)
	p.Expires = verified.Expiry
	groups, _ := claims[v.cfg.Groups].([]any)
	for _, g := range append(groups, claims[v.cfg.Groups]) { // The claim is a list or a single string.
		if group, _ := g.(string); group != "" {
			p.Groups = append(p.Groups, v.cfg.Prefix+group)
		}
	}
	return p, nil
}
