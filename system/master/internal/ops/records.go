package ops

import (
	"context"
	"encoding/json"
	"strings"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/security"
)

// putRecord changes one record of the gateways.
func putRecord(ctx context.Context, c *call, r namespace.Request, op *proto.PutRecord) (*proto.Result, error) {
	proposal, err := c.Evaluator.PutRecord(ctx, r, op)
	if err != nil {
		return nil, err
	}
	return c.await(ctx, proposal, emptyReply)
}

// listRecords returns one page of the gateways' records.
func listRecords(v *view, op *proto.ListRecords) (*proto.Result, error) {
	page, more, err := namespace.ListRecords(v.reader, v.req, op)
	return &proto.Result{Records: page, MoreRecords: more}, err
}

// createCredential implements proto.CreateCredential.
func createCredential(
	ctx context.Context, c *call, r namespace.Request, op *proto.CreateCredential,
) (*proto.Result, error) {
	proposal, err := c.Evaluator.CreateCredential(ctx, r, op, c.Secrets)
	if err != nil {
		return nil, err
	}
	return c.await(ctx, proposal, emptyReply)
}

// revokeCredential implements proto.RevokeCredential.
func revokeCredential(
	ctx context.Context, c *call, r namespace.Request, op *proto.RevokeCredential,
) (*proto.Result, error) {
	proposal, err := c.Evaluator.RevokeCredential(ctx, r, op.Key)
	if err != nil {
		return nil, err
	}
	return c.await(ctx, proposal, emptyReply)
}

// listCredentials implements proto.ListCredentials.
func listCredentials(v *view, op *proto.ListCredentials) (*proto.Result, error) {
	page, more, err := namespace.ListCredentials(v.reader, v.req, op)
	if err != nil {
		return nil, err
	}

	size := 0
	for i, record := range page {
		if size >= rpc.MaxListBytes { // Added groups can make the records much larger.
			return &proto.Result{Records: page[:i], MoreRecords: true}, nil
		}

		record.Value, err = v.describeCredential(string(record.Key))
		if err != nil {
			return nil, err
		}
		size += len(record.Value)
	}
	return &proto.Result{Records: page, MoreRecords: more}, nil
}

// describeCredential encodes a credential with its current groups. Only a gateway gets the secret.
func (v *view) describeCredential(key string) ([]byte, error) {
	c, err := v.state.Credential(v.reader, v.leader.Secrets, v.req.Superuser, key)
	if dfs.IsKind(err, dfs.Corrupted) { // It must still be possible to find and revoke it.
		kind, id, _ := strings.Cut(key, "/")
		return json.Marshal(security.Credential{
			Kind: security.CredentialKind(kind), ID: id, Unusable: "the masters lack its secrets key",
		})
	} else if err != nil {
		return nil, err
	}

	if id, err := v.state.CurrentIdentity(c.Identity(), v.req.Superuser); err == nil {
		c.Groups = id.Groups
	}
	if !v.req.Principal().Has(security.Gateway) || !v.req.Identity.Superuser(v.req.Superuser) {
		c.Secret = ""
	}
	return json.Marshal(c)
}
