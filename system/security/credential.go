package security

import (
	"crypto/sha256"
	"crypto/subtle"
	"encoding/hex"
	"slices"
	"strings"
	"time"

	"github.com/forebay/forebay/system/dfs"
)

// CredentialKind is the kind of a Credential.
type CredentialKind string

// The kinds of credentials.
const (
	AccessKey   CredentialKind = "key"   // an S3 access key
	BearerToken CredentialKind = "token" // for clients, REST and WebHDFS
)

// Credential lets its holder act as a user. The masters keep its JSON encoding in the journal.
type Credential struct {
	Kind        CredentialKind `json:"kind"`
	ID          string         `json:"id"` // for a key, the access key ID
	User        string         `json:"user"`
	Groups      []string       `json:"groups"`
	Description string         `json:"description,omitempty"`
	Created     time.Time      `json:"created"`
	Expires     time.Time      `json:"expires,omitzero"` // zero means never
	Scope       dfs.Scope      `json:"scope,omitzero"`
	// Issuers are the credentials whose revocation also ends this one.
	Issuers []Issuer `json:"issuers,omitempty"`
	// Unusable says why the masters refuse the credential. It is computed, and never stored.
	Unusable string `json:"unusable,omitempty"`
	// Secret is the secret access key, or the whole token. A key's secret must be stored, because
	// checking a signature needs it. For a token, the masters store only a hash.
	Secret string `json:"secret,omitempty"`
}

// Issuer identifies a certificate or a token with which a credential was created.
type Issuer struct {
	Serial string `json:"serial,omitempty"`
	Token  string `json:"token,omitempty"` // the ID
	// Created tells the token from a later one, for which any user could choose the same ID.
	Created time.Time `json:"created,omitzero"`
}

// Identity returns the user as whom the credential acts.
func (c Credential) Identity() dfs.Identity {
	return dfs.Identity{User: c.User, Groups: c.Groups, Scope: c.Scope}
}

// Principal returns the holder of the credential, who has the role admin if the user is root or
// the given superuser, and the credential has no scope.
func (c Credential) Principal(superuser string) *Principal {
	role := User
	if c.Identity().Superuser(superuser) && !c.Scope.Restricted() {
		role = Admin
	}

	p := NewPrincipal(role, c.User, c.Groups...)
	p.Expires = c.Expires
	p.Lineage = append(slices.Clip(c.Issuers), Issuer{Token: c.ID, Created: c.Created})
	p.restrict(c.Scope)
	return p
}

// Matches reports whether c is the stored form of token.
func (c Credential) Matches(token string) bool {
	return subtle.ConstantTimeCompare([]byte(c.Secret), []byte(HashToken(token))) == 1
}

// CredentialKey returns the key of a credential's record.
func CredentialKey(kind CredentialKind, id string) string { return string(kind) + "/" + id }

// HashToken returns the form in which a bearer token is stored.
func HashToken(token string) string {
	sum := sha256.Sum256([]byte(token))
	return hex.EncodeToString(sum[:])
}

// IsJWT reports whether a bearer token is a JSON Web Token. Forebay's own tokens are "ID.SECRET".
func IsJWT(token string) bool { return strings.Count(token, ".") == 2 }
