package security

import (
	"cmp"
	"regexp"
	"slices"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

const (
	// MaxUserLifetime limits the credentials that users issue for themselves.
	MaxUserLifetime     = 90 * 24 * time.Hour
	maxIssuers          = 8
	maxDescriptionBytes = 256
	opIssue             = "create credential"
)

var (
	validCredentialID = regexp.MustCompile(`^[A-Za-z0-9-]{1,64}$`)
	validSecret       = regexp.MustCompile(`^[A-Za-z0-9]{32,128}$`)
)

// Issue returns the credential that p asks for while it acts as the given user. The result has no
// more rights than p, and expires no later. Issue returns PermissionDenied for a request beyond
// that, and InvalidArgument for a malformed one.
func (p *Principal) Issue(
	as dfs.Identity, superuser string, now time.Time, request *proto.CreateCredential,
) (Credential, error) {
	if as.Scope.Restricted() {
		return Credential{}, as.Scope.Refusal(opIssue, "")
	}

	wanted := rpc.IdentityFromProto(request.Identity)
	c := Credential{
		Kind: CredentialKind(request.Kind), ID: request.Id, Secret: request.Secret, Description: request.Description,
		User: cmp.Or(wanted.User, as.User), Groups: wanted.Groups, Scope: wanted.Scope,
		Created: now.UTC(), Expires: p.Expires.UTC(), Issuers: p.Lineage,
	}
	if err := c.check(); err != nil {
		return Credential{}, err
	}

	if !as.Superuser(superuser) {
		if c.User != as.User || len(c.Groups) > 0 {
			return Credential{}, dfs.Errorf(dfs.PermissionDenied, opIssue, "",
				"only an admin may choose the user or the groups: omit them to get those of %q", as.User)
		}
		c.limitToUser(p, as)
	}

	if request.Expires == 0 {
		return c, nil
	}

	expires := time.Unix(0, request.Expires).UTC()
	if !c.Expires.IsZero() && expires.After(c.Expires) {
		return Credential{}, dfs.Errorf(dfs.PermissionDenied, opIssue, "",
			"with its present credential, %v can issue none that lasts beyond %s: choose an earlier expiry",
			p, c.Expires.Format(time.RFC3339))
	}
	c.Expires = expires
	return c, nil
}

// limitToUser applies the rules for a credential that an ordinary user issues.
func (c *Credential) limitToUser(p *Principal, as dfs.Identity) {
	if latest := c.Created.Add(MaxUserLifetime); c.Expires.IsZero() || c.Expires.After(latest) {
		c.Expires = latest
	}
	if p.MayImpersonate() {
		c.Groups = as.Groups
		return
	}

	c.Groups = p.Groups // Memberships apply when the credential is used.
	if p.Serial != "" {
		c.Issuers = []Issuer{{Serial: p.Serial}}
	}
}

// check validates a new credential.
func (c Credential) check() error {
	var problem string
	clean, _ := dfs.ParsePath(string(c.Scope.Path)) // It is empty after an error.
	switch {
	case c.Kind != AccessKey && c.Kind != BearerToken:
		problem = "want the kind key or token"
	case !validCredentialID.MatchString(c.ID) || !validSecret.MatchString(c.Secret):
		problem = "want an ID of up to 64 letters and digits, and a secret of 32 to 128"
	case !isName(c.User) || slices.ContainsFunc(c.Groups, func(group string) bool { return !isName(group) }):
		problem = nameRule
	case clean != c.Scope.Path:
		problem = "want an absolute path without a trailing slash"
	case len(c.Issuers) > maxIssuers:
		problem = "the chain of tokens that have issued each other is too long: use an earlier one, or a certificate"
	default:
		return dfs.CheckSize("the description", len(c.Description), maxDescriptionBytes)
	}
	return dfs.Errorf(dfs.InvalidArgument, opIssue, "", "%s", problem)
}
