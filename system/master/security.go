package master

import (
	"context"
	"maps"

	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/security"
	"github.com/forebay/forebay/system/ufs"
)

// confirmLeadership implements authority.Config.ConfirmLeadership.
func (m *Master) confirmLeadership(ctx context.Context) error {
	l := m.leader.Load()
	if l == nil {
		return m.notLeader("authenticate")
	}
	return l.ReadIndex.Wait(ctx)
}

// Admit returns an error if p has expired or is revoked.
func (m *Master) Admit(ctx context.Context, p *security.Principal) error {
	return m.guard.Admit(ctx, p)
}

// listingCost is the number of operations as which a listing counts.
const listingCost = 10

// operationCount returns the number of lookups that would cost as much as the operations of b.
func operationCount(b *proto.OperationBatch) int {
	count := len(b.Operations)
	for _, op := range b.Operations {
		if op.GetListStatus() != nil {
			count += listingCost - 1
		}
		count += len(op.GetRenewTokens().GetReads())
	}
	return count
}

// admitBatch returns the request that a batch's operations share. It checks that the caller may use
// the batch's identity and sessions, and enforces the user's rate.
func (m *Master) admitBatch(ctx context.Context, b *proto.OperationBatch) (namespace.Request, error) {
	p := security.PrincipalOf(ctx)
	req := namespace.Request{
		Superuser: m.cfg.Superuser, Session: dfs.SessionID(b.Session), AckedBelow: b.AckedBelow,
		Client: &namespace.Client{Principal: p, Batched: len(b.Operations) > 1, ResendsSlow: b.ResendsSlow},
	}
	var err error
	req.Identity, err = m.authority.ActAs(p, rpc.IdentityFromProto(b.Identity))
	if err == nil {
		err = m.authority.CheckSession(ctx, p, req.Session)
	}
	if err == nil {
		err = req.Identity.Check()
	}

	for _, op := range b.Operations {
		if other := op.GetCompleteFile().GetCreateSession(); other != 0 && err == nil {
			if err = m.authority.CheckSession(ctx, p, dfs.SessionID(other)); dfs.IsKind(err, dfs.SessionExpired) {
				// The write has ended with its session, which the operation reports by itself.
				op.GetCompleteFile().CreateSession = 0
				err = nil
			}
		}
	}

	if err == nil {
		err = m.authority.Rate.Wait(ctx, p, req.Identity.User, operationCount(b))
	} else if security.IsDenial(err) {
		m.audit.Record(ctx, security.Event{
			Kind: security.Denial, Principal: p, User: b.Identity.GetUser(), Op: "execute batch", Err: err,
		})
	}

	req.Client.Signer = m.authority.Signer(p)
	return req, err
}

// openOptions returns a copy of a mount's options in which the secrets are decrypted.
func (c *Config) openOptions(options map[string]string) (_ map[string]string, err error) {
	opened := maps.Clone(options)
	for name, value := range options {
		if !config.IsSecret(name) {
			continue
		}
		opened[name], err = c.Security.Secrets.Open(value)
		if err != nil {
			return nil, err
		}
	}
	return opened, nil
}

// openSealedStore is like c.OpenStore, for options with encrypted secrets.
func (c Config) openSealedStore(
	ctx context.Context, mount dfs.Path, uri string, options map[string]string,
) (ufs.Store, error) {
	options, err := c.openOptions(options)
	if err != nil {
		return nil, err
	}
	return c.OpenStore(ctx, mount, uri, options)
}

// securityServer implements the Security service.
type securityServer struct {
	proto.UnimplementedSecurityServer
	m *Master
}

// WhoAmI implements proto.SecurityServer.
func (s *securityServer) WhoAmI(ctx context.Context, r *proto.WhoAmIRequest) (*proto.Principal, error) {
	p := security.PrincipalOf(ctx)
	err := s.m.confirmLeadership(ctx)
	if err == nil && r.Token != "" {
		p, err = s.m.authority.VerifyToken(ctx, r.Token)
		if err == nil {
			err = s.m.Admit(ctx, p)
		}
	}

	if err != nil {
		return nil, rpc.ToStatus(err)
	}

	described := p.ToProto()
	if id, err := s.m.authority.ActAs(p, dfs.Identity{}); err == nil && !p.MayImpersonate() {
		described.Groups = id.Groups
	}
	return described, nil
}

// GetKeys implements proto.SecurityServer.
func (s *securityServer) GetKeys(ctx context.Context, _ *proto.GetKeysRequest) (*proto.Keys, error) {
	if err := s.m.confirmLeadership(ctx); err != nil {
		return nil, rpc.ToStatus(err)
	}
	return s.m.authority.Keys(), nil
}

// RotateKeys implements proto.SecurityServer.
func (s *securityServer) RotateKeys(
	ctx context.Context, r *proto.RotateKeysRequest,
) (*proto.RotateKeysResponse, error) {
	l := s.m.leader.Load()
	if l == nil {
		return nil, rpc.ToStatus(s.m.notLeader("rotate the keys of block tokens"))
	}
	response, err := s.m.authority.Rotate(ctx, l.Evaluator, r.DropOld)
	return response, rpc.ToStatus(err)
}
