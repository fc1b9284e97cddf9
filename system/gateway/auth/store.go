// Package auth manages the credentials that gateways accept, and the paths that they serve without
// any. Both are kept in the masters' journal, and only the superuser may read or change them.
package auth

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"iter"
	"slices"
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

// Store reads and changes credentials, revocations and public paths.
type Store struct {
	client                       *client.Client
	credentials, public, revoked admin.Records
}

// NewStore returns a Store that uses c.
func NewStore(c *client.Client) Store {
	a := admin.For(c)
	return Store{
		c, a.Records(proto.RecordKind_RECORD_KIND_CREDENTIAL), a.Records(proto.RecordKind_RECORD_KIND_PUBLIC_PATH),
		a.Records(proto.RecordKind_RECORD_KIND_REVOCATION),
	}
}

// Create stores c with a new ID and secret, and returns the result. The secret of a token cannot be
// retrieved later.
func (s Store) Create(ctx context.Context, c Credential) (Credential, error) {
	if c.User == "" || slices.Contains(c.Groups, "") {
		return c, dfs.Errorf(dfs.InvalidArgument, "create "+string(c.Kind), "", "a user or group name is empty")
	}

	c.ID = "FB" + rand.Text()[:18]
	c.Secret = (rand.Text() + rand.Text())[:40]
	c.Created = time.Now().UTC()
	stored := c
	if c.Kind == Token {
		c.Secret = c.ID + "." + c.Secret
		stored.Secret = security.HashToken(c.Secret)
	}

	value, err := json.Marshal(stored)
	if err == nil {
		err = s.credentials.Put(ctx, security.CredentialKey(c.Kind, c.ID), value)
	}
	return c, describe(err, "create", c.Kind, "")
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

// Get returns a credential as it is stored, or NotFound.
func (s Store) Get(ctx context.Context, kind Kind, id string) (c Credential, err error) {
	value, err := s.credentials.Get(ctx, security.CredentialKey(kind, id))
	if err == nil {
		err = json.Unmarshal(value, &c)
	}
	return c, describe(err, "find", kind, id)
}

// List yields the credentials of a kind without their secrets. An error ends the sequence.
func (s Store) List(ctx context.Context, kind Kind) iter.Seq2[Credential, error] {
	return func(yield func(Credential, error) bool) {
		for record, err := range s.credentials.List(ctx, security.CredentialKey(kind, ""), "") {
			var c Credential
			if err == nil {
				err = json.Unmarshal(record.Value, &c)
			}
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
	return describe(s.credentials.Remove(ctx, security.CredentialKey(kind, id)), "revoke", kind, id)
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

// IsRevoked reports whether AddRevocation is in effect for name.
func (s Store) IsRevoked(ctx context.Context, name string) (bool, error) {
	_, err := s.revoked.Get(ctx, name)
	if dfs.IsKind(err, dfs.NotFound) {
		return false, nil
	}
	return err == nil, err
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
