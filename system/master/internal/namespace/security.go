package namespace

import (
	"bytes"
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/security"
)

// blockKeysRecord is the key in TableGateway of the keys of block tokens. It does not begin with a
// proto.RecordKind, so no operation can read or change it.
var blockKeysRecord = []byte{0xff}

const (
	revocationKind = byte(proto.RecordKind_RECORD_KIND_REVOCATION)
	membershipKind = byte(proto.RecordKind_RECORD_KIND_MEMBERSHIP)
)

func isSecurityRecord(key []byte) bool {
	return bytes.Equal(key, blockKeysRecord) || changesIdentities(key)
}

// changesIdentities reports whether the record with a key in TableGateway affects CurrentIdentity.
func changesIdentities(key []byte) bool {
	return len(key) > 0 && (key[0] == revocationKind || key[0] == membershipKind)
}

// CurrentIdentity returns id with the groups that its user has now, or PermissionDenied if the user
// is revoked. id may come from a credential, or be an earlier result that was stored with deferred
// work. The superuser is returned unchanged. It takes no lock, so it may be called inside View.
func (m *StateMachine) CurrentIdentity(id dfs.Identity, superuser string) (dfs.Identity, error) {
	if id.Superuser(superuser) {
		return id, nil
	}

	records := m.Security()
	if len(records.Revoked) > 0 && records.Revoked[security.User.String()+"/"+id.User] {
		return id, dfs.Errorf(dfs.PermissionDenied, "act as a user", "", "user/%s is revoked: ask an admin", id.User)
	}
	return records.Memberships.Apply(id), nil
}

// SecurityRecords holds the replicated state that every request is checked against. It is
// immutable.
type SecurityRecords struct {
	BlockKeys   []byte // as passed to SetBlockKeys; nil before that
	Revoked     security.Revocations
	Memberships security.Memberships
}

// Security returns the current records. The result is a new pointer whenever they have changed.
func (m *StateMachine) Security() *SecurityRecords { return m.security.Load() }

// reloadSecurity publishes the records in the store. The caller holds m.mu for writing.
func (m *StateMachine) reloadSecurity() error {
	keys, err := m.store.Record(inodestore.TableGateway, blockKeysRecord)
	if err != nil {
		return err
	}

	records := &SecurityRecords{bytes.Clone(keys), security.Revocations{}, security.Memberships{}}
	err = m.store.Records(inodestore.TableGateway, []byte{revocationKind}, nil, func(key, _ []byte) bool {
		records.Revoked[string(key[1:])] = true
		return true
	})
	if err != nil {
		return err
	}

	err = m.store.Records(inodestore.TableGateway, []byte{membershipKind}, nil, func(key, value []byte) bool {
		if one, err := security.ParseMembership(key[1:], value); err == nil { // PutRecord stores no others.
			records.Memberships[one.User] = append(records.Memberships[one.User], one)
		}
		return true
	})

	m.securityChanged = false
	if err == nil {
		m.security.Store(records)
	}
	return err
}

// SetBlockKeys replaces the encoded keys of block tokens, and waits until that is applied.
func (e *Evaluator) SetBlockKeys(ctx context.Context, encoded []byte) error {
	p, err := e.do(ctx, Request{}, nil, func(t *txn) error {
		t.putRecord(inodestore.TableGateway, blockKeysRecord, encoded)
		return nil
	})
	if err != nil {
		return err
	}
	return p.Wait(ctx)
}
