package namespace

import (
	"bytes"
	"context"

	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/security"
)

// blockKeysRecord is the key in TableGateway of the keys of block tokens. It does not begin with a
// proto.RecordKind, so no operation can read or change it.
var blockKeysRecord = []byte{0xff}

const revocationKind = byte(proto.RecordKind_RECORD_KIND_REVOCATION)

func isSecurityRecord(key []byte) bool {
	return bytes.Equal(key, blockKeysRecord) || (len(key) > 0 && key[0] == revocationKind)
}

// SecurityRecords holds the replicated state that every request is checked against. It is
// immutable.
type SecurityRecords struct {
	BlockKeys []byte // as passed to SetBlockKeys; nil before that
	Revoked   security.Revocations
}

// Security returns the current records. The result is a new pointer whenever they have changed.
func (m *StateMachine) Security() *SecurityRecords { return m.security.Load() }

// reloadSecurity publishes the records in the store. The caller holds m.mu for writing.
func (m *StateMachine) reloadSecurity() error {
	keys, err := m.store.Record(inodestore.TableGateway, blockKeysRecord)
	if err != nil {
		return err
	}

	records := &SecurityRecords{bytes.Clone(keys), security.Revocations{}}
	err = m.store.Records(inodestore.TableGateway, []byte{revocationKind}, nil, func(key, _ []byte) bool {
		records.Revoked[string(key[1:])] = true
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

// Credential returns the record of an access key or token as it is stored, or nil.
func (m *StateMachine) Credential(key string) (value []byte, err error) {
	err = m.View(func(r inodestore.Reader) error {
		value, err = r.Record(inodestore.TableGateway,
			append([]byte{byte(proto.RecordKind_RECORD_KIND_CREDENTIAL)}, key...))
		value = bytes.Clone(value)
		return err
	})
	return value, err
}

// ReplaceCredential changes the value of a credential's record, unless the record has been changed
// or removed since the caller read it. It waits until that is applied.
func (e *Evaluator) ReplaceCredential(ctx context.Context, old *proto.Record, value []byte) error {
	key := append([]byte{byte(proto.RecordKind_RECORD_KIND_CREDENTIAL)}, old.Key...)
	p, err := e.do(ctx, Request{bytes: len(key) + len(value)}, nil, func(t *txn) error {
		current, err := e.view.record(inodestore.TableGateway, key)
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
