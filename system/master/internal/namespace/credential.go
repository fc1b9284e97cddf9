package namespace

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/security"
)

// The records of credentials in TableGateway. The last two are not encrypted, so that a credential
// can be found and revoked without the secrets key.
const (
	credentialKind      = byte(proto.RecordKind_RECORD_KIND_CREDENTIAL) // KIND/ID to a security.Credential
	credentialOwnerKind = 0xfd                                          // KIND/ID to the user
	credentialIndexKind = 0xfe                                          // user to a credentialIndex
)

const (
	maxCredentialsPerUser = 256
	reservedCredentials   = maxRecordsPerKind / 10 // only admins can use up these
)

// credentialIndex maps the keys of one user's credentials to their expiry. It is stored as JSON.
type credentialIndex map[string]time.Time

func credentialsOf(record recordReader, user string) (credentialIndex, error) {
	index := credentialIndex{}
	encoded, err := record(inodestore.TableGateway, gatewayKey(credentialIndexKind, user))
	if err == nil && encoded != nil {
		err = json.Unmarshal(encoded, &index)
	}
	return index, err
}

// updateCredentials stores a user's index without the given keys, and deletes their credentials.
// count is the number of all users' credentials before that deletion.
func (t *txn) updateCredentials(user string, index credentialIndex, count int, remove ...string) {
	for _, key := range remove {
		delete(index, key)
		t.deleteRecord(inodestore.TableGateway, gatewayKey(credentialKind, key))
		t.deleteRecord(inodestore.TableGateway, gatewayKey(credentialOwnerKind, key))
	}
	t.putRecordCount(credentialKind, count-len(remove))

	if len(index) == 0 {
		t.deleteRecord(inodestore.TableGateway, gatewayKey(credentialIndexKind, user))
		return
	}
	encoded, _ := json.Marshal(index) // Its times have been encoded before.
	t.putRecord(inodestore.TableGateway, gatewayKey(credentialIndexKind, user), encoded)
}

// CreateCredential issues a credential as security.Principal.Issue describes, and deletes the
// expired ones of its user. It returns NoSpace at a limit, and AlreadyExists if the ID is in use.
func (e *Evaluator) CreateCredential(
	ctx context.Context, r Request, op *proto.CreateCredential, secrets *security.Sealer,
) (*Proposal, error) {
	c, err := r.Principal().Issue(r.Identity, r.Superuser, e.h.Now(), op)
	if err != nil {
		return nil, err
	}

	plain, err := json.Marshal(c)
	if err != nil {
		return nil, err
	}

	sealed := []byte(secrets.Seal(string(plain)))
	if err := dfs.CheckSize("the credential", len(sealed), maxRecordBytes); err != nil {
		return nil, err
	}

	limit := maxRecordsPerKind
	if !r.super() {
		limit -= reservedCredentials
	}
	r.bytes = len(sealed)
	return e.do(ctx, r, nil, func(t *txn) error { return t.addCredential(c, sealed, limit) })
}

// addCredential stores c, unless all users together have limit credentials.
func (t *txn) addCredential(c security.Credential, sealed []byte, limit int) error {
	const what = "create credential"
	key := security.CredentialKey(c.Kind, c.ID)
	old, recordErr := t.e.view.Record(inodestore.TableGateway, gatewayKey(credentialKind, key))
	index, indexErr := credentialsOf(t.e.view.Record, c.User)
	count, countErr := t.recordCount(credentialKind)
	if err := cmp.Or(recordErr, indexErr, countErr); err != nil {
		return err
	}

	expired := slices.DeleteFunc(slices.Sorted(maps.Keys(index)), func(key string) bool {
		return index[key].IsZero() || index[key].After(c.Created)
	})
	switch {
	case old != nil:
		return dfs.Errorf(dfs.AlreadyExists, what, c.ID, "the ID is in use: choose another")
	case len(index)-len(expired) >= maxCredentialsPerUser:
		return dfs.Errorf(dfs.NoSpace, what, "", "user %q has %d keys and tokens: revoke some", c.User, len(index))
	case count-len(expired) >= limit:
		return dfs.Errorf(dfs.NoSpace, what, "", "the cluster has %d keys and tokens: revoke some", count)
	}

	index[key] = c.Expires
	t.putRecord(inodestore.TableGateway, gatewayKey(credentialKind, key), sealed)
	t.putRecord(inodestore.TableGateway, gatewayKey(credentialOwnerKind, key), []byte(c.User))
	t.updateCredentials(c.User, index, count+1, expired...)
	return nil
}

// RevokeCredential deletes a credential. It returns NotFound unless r is its user or the superuser.
func (e *Evaluator) RevokeCredential(ctx context.Context, r Request, key string) (*Proposal, error) {
	return e.do(ctx, r, nil, func(t *txn) error {
		owner, err := e.view.Record(inodestore.TableGateway, gatewayKey(credentialOwnerKind, key))
		if err != nil {
			return err
		}

		user := string(owner)
		if user == "" || (user != r.Identity.User && !r.super()) {
			return dfs.Errorf(dfs.NotFound, "revoke credential", "", "it does not exist, or belongs to another user")
		}

		index, indexErr := credentialsOf(e.view.Record, user)
		count, countErr := t.recordCount(credentialKind)
		if err := cmp.Or(indexErr, countErr); err != nil {
			return err
		}
		t.updateCredentials(user, index, count, key)
		return nil
	})
}

// ListCredentials returns a page of the encrypted credentials that r may see, and reports whether
// there are more.
func ListCredentials(
	reader inodestore.Reader, r *Request, op *proto.ListCredentials,
) (page []*proto.Record, more bool, err error) {
	prefix, from := string(op.Prefix), string(op.From)
	if r.super() {
		return recordPage(reader, gatewayKey(credentialKind, prefix), gatewayKey(credentialKind, from))
	}

	index, err := credentialsOf(reader.Record, r.Identity.User)
	if err != nil {
		return nil, false, err
	}

	size := 0
	for _, key := range slices.Sorted(maps.Keys(index)) {
		if !strings.HasPrefix(key, prefix) || key < from {
			continue
		}
		if size >= recordPageBytes {
			return page, true, nil
		}

		value, err := reader.Record(inodestore.TableGateway, gatewayKey(credentialKind, key))
		if err != nil {
			return nil, false, err
		}
		page = append(page, &proto.Record{Key: []byte(key), Value: bytes.Clone(value)})
		size += len(value)
	}
	return page, false, nil
}

// openCredential returns a credential as it is stored, or the zero value if there is none.
func openCredential(r inodestore.Reader, secrets *security.Sealer, key string) (c security.Credential, err error) {
	sealed, err := r.Record(inodestore.TableGateway, gatewayKey(credentialKind, key))
	if sealed == nil || err != nil {
		return c, err
	}

	plain, err := secrets.Open(string(sealed))
	if err != nil {
		return c, err
	}
	err = json.Unmarshal([]byte(plain), &c)
	return c, err
}

// Credential returns a credential, or the zero value if there is none. It sets Unusable if the
// user or an issuer is revoked, and returns Corrupted if secrets lacks the key. Call it in View.
func (m *StateMachine) Credential(
	r inodestore.Reader, secrets *security.Sealer, superuser, key string,
) (security.Credential, error) {
	c, err := openCredential(r, secrets, key)
	if err != nil || c.ID == "" {
		return c, err
	}

	revoked := m.Security().Revoked
	if owner := (security.Credential{User: c.User}).Principal(superuser).String(); revoked[owner] {
		c.Unusable = owner + " is revoked"
	}

	for _, issuer := range c.Issuers {
		if issuer.Token == "" {
			if revoked[security.SerialPrefix+issuer.Serial] {
				c.Unusable = "the certificate that issued it is revoked"
			}
			continue
		}

		token, err := openCredential(r, secrets, security.CredentialKey(security.BearerToken, issuer.Token))
		if err != nil {
			return security.Credential{}, err
		}
		if !token.Created.Equal(issuer.Created) {
			c.Unusable = "the token that issued it is revoked"
		}
	}
	return c, nil
}

// ReplaceCredential changes the value of a credential's record, unless the record has been changed
// or removed since the caller read it. It waits until that is applied.
func (e *Evaluator) ReplaceCredential(ctx context.Context, old *proto.Record, value []byte) error {
	key := gatewayKey(credentialKind, string(old.Key))
	p, err := e.do(ctx, Request{bytes: len(key) + len(value)}, nil, func(t *txn) error {
		current, err := e.view.Record(inodestore.TableGateway, key)
		if err == nil && bytes.Equal(current, old.Value) {
			t.putRecord(inodestore.TableGateway, key, value)
		}
		return err
	})
	if err != nil {
		return err
	}
	return p.Wait(ctx)
}
