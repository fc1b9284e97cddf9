// Package auth manages the credentials that gateways accept, and the paths that they serve without
// any. Both are kept in the masters' journal, with revocations and group memberships. Users manage
// their own credentials, and only the superuser may read or change the rest.
package auth

import (
	"bytes"
	"context"
	"crypto/rand"
	"iter"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/security"
)

// The types of credentials, which the masters share.
type (
	Kind       = security.CredentialKind
	Credential = security.Credential
)

// The kinds of credentials.
const (
	Key   = security.AccessKey
	Token = security.BearerToken
)

// Store reads and changes credentials, memberships, revocations and public paths.
type Store struct {
	client                       *client.Client
	memberships, public, revoked admin.Records
}

// NewStore returns a Store that uses c.
func NewStore(c *client.Client) Store {
	a := admin.For(c)
	return Store{
		c, a.Records(proto.RecordKind_RECORD_KIND_MEMBERSHIP), a.Records(proto.RecordKind_RECORD_KIND_PUBLIC_PATH),
		a.Records(proto.RecordKind_RECORD_KIND_REVOCATION),
	}
}

// Create stores c with a new ID and secret, and returns the result. The secret cannot be retrieved
// later. An empty user means the caller, and no expiry means the latest that the caller may choose.
func (s Store) Create(ctx context.Context, c Credential) (Credential, error) {
	c.ID = "FB" + rand.Text()[:18]
	secret := (rand.Text() + rand.Text())[:40]
	c.Secret = secret
	if c.Kind == Token {
		secret = c.ID + "." + secret
		c.Secret = security.HashToken(secret)
	}

	if err := admin.For(s.client).CreateCredential(ctx, c); err != nil {
		return Credential{}, describe(err, "create", c.Kind, "")
	}

	created, err := s.Get(ctx, c.Kind, c.ID)
	created.Secret = secret
	return created, err
}

// describe replaces the operation in an error about a record.
func describe(err error, verb string, kind Kind, id string) error {
	if err == nil {
		return nil
	}
	return &dfs.Error{
		Kind: dfs.KindOf(err), Op: verb + " " + string(kind), Path: id, Detail: dfs.DetailOf(err), Err: err,
	}
}

// Get returns a credential with its current groups, or NotFound.
func (s Store) Get(ctx context.Context, kind Kind, id string) (Credential, error) {
	for c, err := range admin.For(s.client).Credentials(ctx, security.CredentialKey(kind, id)) {
		if err != nil || c.ID == id {
			return c, describe(err, "find", kind, id)
		}
		break
	}
	return Credential{}, dfs.Errorf(dfs.NotFound, "find "+string(kind), id, "it does not exist")
}

// List yields the credentials of a kind without their secrets. An error ends the sequence.
func (s Store) List(ctx context.Context, kind Kind) iter.Seq2[Credential, error] {
	return func(yield func(Credential, error) bool) {
		for c, err := range admin.For(s.client).Credentials(ctx, security.CredentialKey(kind, "")) {
			c.Secret = ""
			if !yield(c, describe(err, "list each", kind, "")) || err != nil {
				return
			}
		}
	}
}

// Revoke removes a credential, or returns NotFound. Gateways refuse it within CacheTime, and
// masters and workers within 15 seconds.
func (s Store) Revoke(ctx context.Context, kind Kind, id string) error {
	return describe(admin.For(s.client).RevokeCredential(ctx, security.CredentialKey(kind, id)), "revoke", kind, id)
}

// Revocation is an entry of security.Revocations.
type Revocation struct {
	Name string    `json:"name"` // "ROLE/NAME" or "serial/HEX"
	Time time.Time `json:"time"`
}

// AddRevocation makes the cluster refuse a principal or a certificate.
func (s Store) AddRevocation(ctx context.Context, name string) error {
	return describe(s.revoked.Put(ctx, name, time.Now().UTC().AppendFormat(nil, time.RFC3339)),
		"add", "revocation", name)
}

// RemoveRevocation undoes AddRevocation, or returns NotFound.
func (s Store) RemoveRevocation(ctx context.Context, name string) error {
	return describe(s.revoked.Remove(ctx, name), "remove", "revocation", name)
}

// Revocations returns all revocations, ordered by name.
func (s Store) Revocations(ctx context.Context) ([]Revocation, error) {
	all := []Revocation{}
	for record, err := range s.revoked.List(ctx, "", "") {
		if err != nil {
			return nil, describe(err, "list", "revocations", "")
		}
		at, _ := time.Parse(time.RFC3339, string(record.Value)) // The time is only for display.
		all = append(all, Revocation{string(record.Key), at})
	}
	return all, nil
}

// AddPublic lets anonymous requests read the tree at p, with the permissions of the user Anonymous.
func (s Store) AddPublic(ctx context.Context, p dfs.Path) error {
	return describe(s.public.Put(ctx, string(p), nil), "add", "public path", string(p))
}

// RemovePublic undoes AddPublic, or returns NotFound.
func (s Store) RemovePublic(ctx context.Context, p dfs.Path) error {
	return describe(s.public.Remove(ctx, string(p)), "remove", "public path", string(p))
}

// Public returns the paths that anonymous requests may read.
func (s Store) Public(ctx context.Context) ([]dfs.Path, error) {
	paths := []dfs.Path{}
	for record, err := range s.public.List(ctx, "", "") {
		if err != nil {
			return nil, describe(err, "list", "public paths", "")
		}
		paths = append(paths, dfs.Path(record.Key))
	}
	return paths, nil
}

// SetMembership adds a user to a group or removes the user from it, whatever credentials say.
func (s Store) SetMembership(ctx context.Context, m security.Membership) error {
	key, value := m.Record()
	return describe(s.memberships.Put(ctx, key, value), "change", "the groups of", m.User)
}

// ForgetRemoval lets credentials decide again whether a removed user is in a group. It refuses to
// forget an addition, because deferred work has stored the added group and would keep it.
func (s Store) ForgetRemoval(ctx context.Context, user, group string) error {
	key, removed := security.Membership{User: user, Group: group}.Record()
	value, err := s.memberships.Get(ctx, key)
	if err == nil && !bytes.Equal(value, removed) {
		err = dfs.Errorf(dfs.InvalidArgument, "", "", "the user was added to %q: use 'forebay auth group rm'", group)
	}
	if err == nil {
		err = s.memberships.Remove(ctx, key)
	}
	return describe(err, "forget", "the removal of", user)
}

// Memberships returns what SetMembership has stored, ordered by user and group.
func (s Store) Memberships(ctx context.Context) ([]security.Membership, error) {
	all := []security.Membership{}
	for record, err := range s.memberships.List(ctx, "", "") {
		if err != nil {
			return nil, describe(err, "list", "groups", "")
		}

		m, err := security.ParseMembership(record.Key, record.Value)
		if err != nil {
			return nil, err
		}
		all = append(all, m)
	}
	return all, nil
}
