// Package auth manages the credentials that gateways accept, and the paths that they serve without
// any. Both are kept in the masters' journal, and only the superuser may read or change them.
package auth

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"iter"
	"slices"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// Kind is the kind of a Credential.
type Kind string

// The kinds of credentials.
const (
	Key   Kind = "key"   // an S3 access key
	Token Kind = "token" // a bearer token for REST and WebHDFS
)

// Credential lets its holder act as a user.
type Credential struct {
	Kind        Kind      `json:"kind"`
	ID          string    `json:"id"` // for a key, the access key ID
	User        string    `json:"user"`
	Groups      []string  `json:"groups"`
	Description string    `json:"description,omitempty"`
	Created     time.Time `json:"created"`
	Expires     time.Time `json:"expires,omitzero"` // zero means never
	// Secret is the secret access key, or the whole token. A key's secret must be stored, because
	// checking a signature needs it. Of a token, only a hash is stored.
	Secret string `json:"secret,omitempty"`
}

// Identity returns the user as whom the credential acts.
func (c Credential) Identity() dfs.Identity { return dfs.Identity{User: c.User, Groups: c.Groups} }

// Store reads and changes credentials and public paths.
type Store struct {
	client              *client.Client
	credentials, public admin.Records
}

// NewStore returns a Store that uses c.
func NewStore(c *client.Client) Store {
	a := admin.For(c)
	return Store{
		c, a.Records(proto.RecordKind_RECORD_KIND_CREDENTIAL), a.Records(proto.RecordKind_RECORD_KIND_PUBLIC_PATH),
	}
}

func recordKey(kind Kind, id string) string { return string(kind) + "/" + id }

func hashOf(token string) string {
	sum := sha256.Sum256([]byte(token))
	return hex.EncodeToString(sum[:])
}

// Create stores c with a new ID and secret, and returns the result. The secret of a token cannot be
// retrieved later.
func (s Store) Create(ctx context.Context, c Credential) (Credential, error) {
	if c.User == "" || slices.Contains(c.Groups, "") {
		return c, dfs.Errorf(dfs.InvalidArgument, "create "+string(c.Kind), "", "a user or group name is empty")
	}
	c.ID, c.Secret, c.Created = "FB"+rand.Text()[:18], (rand.Text() + rand.Text())[:40], time.Now().UTC()
	stored := c
	if c.Kind == Token {
		c.Secret = c.ID + "." + c.Secret
		stored.Secret = hashOf(c.Secret)
	}
	value, err := json.Marshal(stored)
	if err == nil {
		err = s.credentials.Put(ctx, recordKey(c.Kind, c.ID), value)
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
	value, err := s.credentials.Get(ctx, recordKey(kind, id))
	if err == nil {
		err = json.Unmarshal(value, &c)
	}
	return c, describe(err, "find", kind, id)
}

// List yields the credentials of a kind without their secrets. An error ends the sequence.
func (s Store) List(ctx context.Context, kind Kind) iter.Seq2[Credential, error] {
	return func(yield func(Credential, error) bool) {
		for record, err := range s.credentials.List(ctx, recordKey(kind, ""), "") {
			var c Credential
			if err == nil {
				err = json.Unmarshal(record.Value, &c)
			}
			if c.Secret = ""; !yield(c, describe(err, "list each", kind, "")) || err != nil {
				return
			}
		}
	}
}

// Revoke removes a credential, or returns NotFound. Gateways refuse it within CacheTime.
func (s Store) Revoke(ctx context.Context, kind Kind, id string) error {
	return describe(s.credentials.Remove(ctx, recordKey(kind, id)), "revoke", kind, id)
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
