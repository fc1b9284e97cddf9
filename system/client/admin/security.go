package admin

import (
	"context"
	"encoding/json"
	"iter"

	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/security"
)

// WhoAmI returns the owner of a bearer token or JWT, or the caller if token is empty. It returns
// Unauthenticated if the masters do not accept that credential.
func (m *Masters) WhoAmI(ctx context.Context, token string) (*security.Principal, error) {
	response, err := callLeader(ctx, m, "authenticate",
		func(ctx context.Context, conn host.Conn) (*pb.Principal, error) {
			return pb.NewSecurityClient(conn).WhoAmI(ctx, &pb.WhoAmIRequest{Token: token})
		})
	if err != nil {
		return nil, err
	}
	return security.PrincipalFromProto(response), nil
}

// RotateKeys makes the masters sign block tokens with a new key, and returns the number of keys
// that are now accepted. With dropOld, all earlier tokens become invalid, and clients replace them.
func (m *Masters) RotateKeys(ctx context.Context, dropOld bool) (int, error) {
	response, err := callLeader(ctx, m, "rotate keys",
		func(ctx context.Context, conn host.Conn) (*pb.RotateKeysResponse, error) {
			return pb.NewSecurityClient(conn).RotateKeys(ctx, &pb.RotateKeysRequest{DropOld: dropOld})
		})
	return int(response.GetKeys()), err
}

// Certificates returns the holders of the certificates that the masters are using, by address. It
// omits masters that do not respond.
func (m *Masters) Certificates(ctx context.Context) map[string]*security.Principal {
	all := map[string]*security.Principal{}
	for _, r := range m.reports(ctx, &pb.ReportRequest{}) {
		if c := r.report.GetCertificate(); c != nil {
			all[r.address] = security.PrincipalFromProto(c)
		}
	}
	return all
}

// CreateCredential stores a credential with the ID and secret that it has. The masters fill in an
// empty user and expiry. It returns PermissionDenied if the credential would exceed the caller's.
func (c *Client) CreateCredential(ctx context.Context, credential security.Credential) error {
	op := &pb.CreateCredential{
		Kind: string(credential.Kind), Id: credential.ID, Secret: credential.Secret,
		Identity: rpc.IdentityToProto(credential.Identity()), Description: credential.Description,
	}
	if !credential.Expires.IsZero() {
		op.Expires = dfs.UnixNanos(credential.Expires)
	}

	_, err := c.view.Mutate(ctx, "create credential", "",
		&pb.Operation{Kind: &pb.Operation_CreateCredential{CreateCredential: op}}, session.Batched)
	return err
}

// RevokeCredential removes the credential with a security.CredentialKey, or returns NotFound.
func (c *Client) RevokeCredential(ctx context.Context, key string) error {
	op := &pb.Operation_RevokeCredential{RevokeCredential: &pb.RevokeCredential{Key: key}}
	_, err := c.view.Mutate(ctx, "revoke credential", "", &pb.Operation{Kind: op}, session.Batched)
	return err
}

// Credentials yields the caller's credentials whose keys have the prefix, in ascending order. The
// superuser gets those of all users. An error ends the sequence.
func (c *Client) Credentials(ctx context.Context, prefix string) iter.Seq2[security.Credential, error] {
	records := listRecords(ctx, c.view, "", func(from []byte) *pb.Operation {
		list := &pb.ListCredentials{Prefix: []byte(prefix), From: from}
		return &pb.Operation{Kind: &pb.Operation_ListCredentials{ListCredentials: list}}
	})

	return func(yield func(security.Credential, error) bool) {
		for record, err := range records {
			var credential security.Credential
			if err == nil {
				err = json.Unmarshal(record.Value, &credential)
			}
			if !yield(credential, err) || err != nil {
				return
			}
		}
	}
}
