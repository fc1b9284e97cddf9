package ops

import (
	"context"
	"encoding/json"
	"strings"

	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/security"
)

// putRecord changes one record of the gateways.
func putRecord(ctx context.Context, c *call, r namespace.Request, op *proto.PutRecord) (*proto.Result, error) {
	if op.Kind == proto.RecordKind_RECORD_KIND_CREDENTIAL && !op.Remove {
		sealed := c.Secrets.Seal(string(op.Record.GetValue()))
		op = &proto.PutRecord{Kind: op.Kind, Record: &proto.Record{Key: op.Record.GetKey(), Value: []byte(sealed)}}
	}
	proposal, err := c.Evaluator.PutRecord(ctx, r, op)
	if err != nil {
		return nil, err
	}
	return c.await(ctx, proposal, emptyReply)
}

// listRecords returns one page of the gateways' records.
func listRecords(v *view, op *proto.ListRecords) (*proto.Result, error) {
	page, more, err := namespace.ListRecords(v.reader, v.req, op)
	res := &proto.Result{Records: page}
	if more {
		res.MoreRecords = true
	}

	for _, record := range page {
		if op.Kind == proto.RecordKind_RECORD_KIND_CREDENTIAL && err == nil {
			record.Value, err = v.openCredential(record)
		}
	}
	return res, err
}

// openCredential decrypts a credential. Only a gateway receives its secret.
func (v *view) openCredential(record *proto.Record) ([]byte, error) {
	plain, err := v.leader.Secrets.Open(string(record.Value))
	if err != nil { // It cannot be used, but an admin must still be able to find and revoke it.
		kind, id, _ := strings.Cut(string(record.Key), "/")
		return json.Marshal(security.Credential{
			Kind: security.CredentialKind(kind), ID: id, Description: "unusable: the masters lack its secrets key",
		})
	} else if v.req.Principal().Has(security.Gateway) {
		return []byte(plain), nil
	}

	var c security.Credential
	if err := json.Unmarshal([]byte(plain), &c); err != nil {
		return nil, err
	}

	c.Secret = ""
	return json.Marshal(c)
}
