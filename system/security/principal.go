// Package security authenticates, authorizes and audits RPCs. It is deterministic and does no I/O,
// so it runs unchanged in the simulator. docs/guide/security.md describes the model for operators.
//
// Every RPC passes through these checks, in order:
//
//  1. Authentication. A Guard finds the caller's Principal from a bearer token or from the
//     connection, before it reads the request. Package transport authenticates connections.
//  2. Authorization by role and scope, from the table in rules.go. The operations within a batch
//     have their own table, in package ops. Both deny what they do not list.
//  3. At a master, Principal.ActAs replaces the identity in the request, and the namespace checks
//     that user's permissions. At a worker, Keyring.Check verifies the request's block tokens.
//
// Denials, administration and mutations are recorded in an Audit.
package security

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// Role is a set of roles. The values are part of the protocol.
type Role uint32

// The roles. A certificate or token has exactly one.
const (
	User    Role = 1 << iota // acts only as itself
	Gateway                  // acts for users: a gateway, or a FUSE mount that users share
	Worker                   // a worker or job worker
	Admin
	Master

	// Owner is the role of root and of the servers' own account in a loopback cluster.
	Owner = User | Gateway | Worker | Admin | Master
	// Clients are the roles that may use the file system.
	Clients = User | Gateway | Worker | Admin
)

var roleNames = []string{"user", "gateway", "worker", "admin", "master"}

// ParseRole returns the role with the given name, or 0.
func ParseRole(name string) Role {
	if i := slices.Index(roleNames, name); i >= 0 {
		return 1 << i
	}
	return 0
}

// String returns the name of a role, or a list such as "gateway or admin".
func (r Role) String() string {
	if r == Owner {
		return "owner"
	}
	var names []string
	for i, name := range roleNames {
		if r&(1<<i) != 0 {
			names = append(names, name)
		}
	}
	return strings.Join(names, " or ")
}

// Principal is an authenticated caller. It is immutable.
type Principal struct {
	Role    Role
	Name    string
	Groups  []string
	Serial  string    // of the certificate, in hexadecimal; empty for other credentials
	Expires time.Time // zero means never
	// Lineage names the caller's token and the credentials that issued it. Only masters set it.
	Lineage []Issuer

	id     string
	scope  dfs.Scope
	holder string // empty without a scope
}

// NewPrincipal returns a Principal. Set its other fields before sharing it.
func NewPrincipal(role Role, name string, groups ...string) *Principal {
	return &Principal{Role: role, Name: name, Groups: groups, id: role.String() + "/" + name}
}

// Unrestricted is the principal of all callers of a server that authenticates none.
var Unrestricted = NewPrincipal(Owner, "unauthenticated")

// String returns "ROLE/NAME".
func (p *Principal) String() string { return p.id }

// restrict gives p a scope, before p is shared.
func (p *Principal) restrict(scope dfs.Scope) {
	if scope.Restricted() {
		p.scope = scope
		p.holder = p.id + "\x00" + HashToken(scope.String())
	}
}

// Scope returns the restriction of p's credential.
func (p *Principal) Scope() dfs.Scope { return p.scope }

// Holder returns the name to which p's sessions and block tokens belong. It survives the
// replacement of a credential, but differs between the scopes of one user.
func (p *Principal) Holder() string { return cmp.Or(p.holder, p.id) }

// PrincipalOfHolder returns the "ROLE/NAME" in a result of Principal.Holder.
func PrincipalOfHolder(holder string) string {
	name, _, _ := strings.Cut(holder, "\x00")
	return name
}

// Has reports whether p has any of the roles.
func (p *Principal) Has(roles Role) bool { return p.Role&roles != 0 }

// Require returns PermissionDenied unless p has one of the roles.
func (p *Principal) Require(roles Role, op string) error {
	if p.Has(roles) {
		return nil
	} else if roles == 0 {
		return dfs.Errorf(dfs.PermissionDenied, op, "", "no role may do this")
	}
	return dfs.Errorf(dfs.PermissionDenied, op, "", "this needs the role %v, but the caller is %v", roles, p)
}

// MayImpersonate reports whether p may act as any user, including the superuser.
func (p *Principal) MayImpersonate() bool { return p.Has(Gateway | Worker | Admin) }

// Identity returns the user as whom p acts by default. For the roles that may impersonate, that is
// the superuser.
func (p *Principal) Identity() dfs.Identity {
	if p.MayImpersonate() {
		return dfs.Identity{User: "root", Groups: []string{"root"}}
	}
	return dfs.Identity{User: p.Name, Groups: p.Groups, Scope: p.scope}
}

// ActAs returns the identity under which a request from p runs, given the identity that the request
// claims. Unless p may impersonate, the groups come from p's credential, and ActAs returns
// PermissionDenied if the request names another user.
func (p *Principal) ActAs(claimed dfs.Identity) (dfs.Identity, error) {
	switch {
	case p.MayImpersonate() && (claimed.User != "" || p == Unrestricted):
		return claimed, nil
	case claimed.User != "" && claimed.User != p.Name:
		return dfs.Identity{}, dfs.Errorf(dfs.PermissionDenied, "act as another user", "",
			"the caller is %v, and only the roles admin, gateway and worker may act as %.64q: omit --user", p,
			claimed.User)
	}

	own := p.Identity()
	if claimed.Gateway != "" {
		own.Gateway = own.User
	}
	return own, nil
}

// ToProto converts p.
func (p *Principal) ToProto() *proto.Principal {
	m := &proto.Principal{
		Role: uint32(p.Role), Name: p.Name, Groups: p.Groups, Serial: p.Serial, Scope: rpc.ScopeToProto(p.scope),
	}
	if !p.Expires.IsZero() {
		m.Expires = dfs.UnixNanos(p.Expires)
	}
	return m
}

// PrincipalFromProto is the inverse of Principal.ToProto.
func PrincipalFromProto(m *proto.Principal) *Principal {
	p := NewPrincipal(Role(m.Role), m.Name, m.Groups...)
	p.Serial = m.Serial
	p.restrict(rpc.ScopeFromProto(m.Scope))
	if m.Expires != 0 {
		p.Expires = time.Unix(0, m.Expires)
	}
	return p
}

// SerialPrefix is the prefix of an entry in Revocations that names one certificate.
const SerialPrefix = "serial/"

// Revocations is a set of revoked principals, as "ROLE/NAME", and of revoked certificates, as
// "serial/HEX".
type Revocations map[string]bool

// Check returns Unauthenticated if p or its certificate is revoked.
func (r Revocations) Check(p *Principal) error {
	switch {
	case len(r) == 0:
	case r[p.id]:
		return Refuse("%v is revoked: ask an admin", p)
	case p.Serial != "" && r[SerialPrefix+p.Serial]:
		return Refuse("the certificate of %v with serial number %s is revoked: ask for a new one", p, p.Serial)
	}
	return nil
}

// Refuse returns an Unauthenticated error.
func Refuse(format string, args ...any) error {
	return dfs.Errorf(dfs.Unauthenticated, "authenticate", "", format, args...)
}

type principalKey struct{}

// PrincipalOf returns the caller of the RPC to which ctx belongs. It returns Unrestricted if no
// Guard protects the RPC.
func PrincipalOf(ctx context.Context) *Principal {
	if p, ok := ctx.Value(principalKey{}).(*Principal); ok {
		return p
	}
	return Unrestricted
}
