package auth

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/overload"
	"github.com/forebay/forebay/system/security"
	"github.com/forebay/forebay/system/snapshot"
)

// CacheTime is how long a gateway keeps using a credential or the public paths without asking the
// leader.
const CacheTime = 2 * time.Second

// Anonymous is the user whose permissions anonymous requests have.
const Anonymous = "nobody"

// maxCached is the number of cached credentials at which the cache is emptied.
const maxCached = 10_000

// ErrUnauthenticated means that a request needs a credential, or that its credential is unknown,
// revoked or expired.
var ErrUnauthenticated = errors.New(
	"the request needs a valid token: create one with 'forebay auth token create', and send it as a bearer token")

// Authenticator finds the user of a request. It is safe for concurrent use.
type Authenticator struct {
	store     Store
	masters   *admin.Masters
	audit     *security.Audit
	admission *overload.NestedBulkhead[string] // by user and bucket

	mu     sync.Mutex
	cached map[string]cachedCredential
	public []dfs.Path
	listed time.Time // when public was read
}

type cachedCredential struct {
	Credential
	caller Caller // shared by the credential's requests, so that their operations are batched
	read   time.Time
}

// NewAuthenticator returns an Authenticator for the credentials in store. It has the masters
// verify JWTs, and records refusals in audit. It admits the given number of concurrent requests
// of one user to one bucket.
func NewAuthenticator(store Store, masters *admin.Masters, audit *security.Audit, requests int) *Authenticator {
	return &Authenticator{
		store: store, masters: masters, audit: audit, cached: map[string]cachedCredential{},
		admission: overload.NewNestedBulkhead[string](&host.Real{}, int64(requests)),
	}
}

// Lookup returns the stored credential with the given ID, and a Caller that acts as its user. It
// does not check the secret: verify the request's signature or token before using the Caller. It
// returns ErrUnauthenticated if the credential is unknown, revoked or expired.
func (a *Authenticator) Lookup(ctx context.Context, kind Kind, id string) (Credential, Caller, error) {
	return a.lookup(security.CredentialKey(kind, id), func() (Credential, error) {
		c, err := a.store.Get(ctx, kind, id)
		if err == nil && c.Unusable != "" {
			return c, ErrUnauthenticated
		} else if err == nil && c.Secret == "" { // The masters send secrets only to the role gateway.
			return c, dfs.Errorf(dfs.PermissionDenied, "", "", "the secret is missing")
		}
		return c, err
	})
}

// Refused records that a request from the given address had no valid credential.
func (a *Authenticator) Refused(ctx context.Context, peer, op string, err error) {
	a.audit.Record(ctx, security.Event{Kind: security.Denial, Peer: peer, Op: op, Err: err})
}

// fromJWT returns the caller for a JSON Web Token.
func (a *Authenticator) fromJWT(ctx context.Context, token string) (Caller, error) {
	_, caller, err := a.lookup("jwt/"+security.HashToken(token), func() (Credential, error) {
		p, err := a.masters.WhoAmI(ctx, token)
		if dfs.IsKind(err, dfs.Unauthenticated) {
			return Credential{}, ErrUnauthenticated
		} else if err != nil {
			return Credential{}, err
		}
		return Credential{User: p.Name, Groups: p.Groups, Expires: p.Expires}, nil
	})
	return caller, err
}

// lookup returns the credential that is cached under key, and calls fetch if that is too old.
func (a *Authenticator) lookup(key string, fetch func() (Credential, error)) (Credential, Caller, error) {
	now := time.Now()
	a.mu.Lock()
	c := a.cached[key]
	a.mu.Unlock()

	if now.Sub(c.read) > CacheTime {
		var err error
		c.Credential, err = fetch()
		if dfs.IsKind(err, dfs.NotFound) {
			return Credential{}, Caller{}, ErrUnauthenticated
		} else if err != nil {
			return Credential{}, Caller{}, cannotAuthenticate(err)
		}

		own := a.store.client
		superuser := c.Identity().Superuser(own.Identity().User)
		c.read = now
		c.caller = Caller{
			Client: own.As(c.Identity()), Superuser: superuser && !c.Scope.Restricted(), IgnoresModes: superuser,
		}

		a.mu.Lock()
		if len(a.cached) >= maxCached {
			clear(a.cached)
		}

		a.cached[key] = c
		a.mu.Unlock()
	}

	if !c.Expires.IsZero() && now.After(c.Expires) {
		return Credential{}, Caller{}, ErrUnauthenticated
	}
	return c.Credential, c.caller, nil
}

// cannotAuthenticate returns the error for a gateway that cannot read its records. That is never
// the caller's fault.
func cannotAuthenticate(err error) error {
	if security.IsDenial(err) {
		return dfs.Errorf(dfs.Unavailable, "authenticate", "",
			"the masters do not accept this gateway, which needs a certificate with the role gateway, or must "+
				"run as their user: %s", dfs.DetailOf(err))
	}
	return err
}

// PublicPaths returns the paths that anonymous requests may read. The caller must not modify them.
func (a *Authenticator) PublicPaths(ctx context.Context) ([]dfs.Path, error) {
	now := time.Now()
	a.mu.Lock()
	paths, fresh := a.public, now.Sub(a.listed) <= CacheTime
	a.mu.Unlock()

	if fresh {
		return paths, nil
	}

	paths, err := a.store.Public(ctx)
	if err != nil {
		return nil, cannotAuthenticate(err)
	}

	a.mu.Lock()
	defer a.mu.Unlock()

	a.public, a.listed = paths, now
	return paths, nil
}

// Caller is a client that acts as the user of one request. The client of an anonymous caller must
// be used only to read paths that CheckRead accepts.
type Caller struct {
	*client.Client
	Anonymous    bool
	Superuser    bool // false if the credential has a scope
	IgnoresModes bool // the user is the superuser, with or without a scope
	public       []dfs.Path
}

// CheckRead returns ErrUnauthenticated if the caller is anonymous and p is not public.
func (c Caller) CheckRead(p dfs.Path) error {
	if c.Anonymous && !slices.ContainsFunc(c.public, func(root dfs.Path) bool { return publishes(root, p) }) {
		return ErrUnauthenticated
	}
	return nil
}

// AsAnonymous returns the caller for a request without credentials.
func (a *Authenticator) AsAnonymous(ctx context.Context) (Caller, error) {
	public, err := a.PublicPaths(ctx)
	return Caller{Client: a.store.client.As(dfs.Identity{User: Anonymous}), Anonymous: true, public: public}, err
}

// FromToken returns the caller for a bearer token, or the anonymous one if token is empty.
func (a *Authenticator) FromToken(ctx context.Context, token string) (Caller, error) {
	if token == "" {
		return a.AsAnonymous(ctx)
	}
	if security.IsJWT(token) {
		return a.fromJWT(ctx, token)
	}

	id, _, _ := strings.Cut(token, ".")
	c, caller, err := a.Lookup(ctx, Token, id)
	if err == nil && !c.Matches(token) {
		err = ErrUnauthenticated
	}
	if err != nil {
		return Caller{}, err
	}
	return caller, nil
}

// TokenOf returns the bearer token or the basic password of r. Any other Authorization header is
// returned whole, so that it is refused.
func TokenOf(r *http.Request) string {
	if _, password, ok := r.BasicAuth(); ok && password != "" {
		return password
	}
	header := r.Header.Get("Authorization")
	if scheme, token, _ := strings.Cut(header, " "); strings.EqualFold(scheme, "Bearer") && token != "" {
		return token
	}
	return header
}

// publishes reports whether the public path root covers p. It does not cover the dataset snapshots
// below it, which listings hide, and which keep files that have been removed.
func publishes(root, p dfs.Path) bool {
	return root.Contains(p) && !strings.Contains("/"+root.Relative(p)+"/", "/"+snapshot.DirName+"/")
}
