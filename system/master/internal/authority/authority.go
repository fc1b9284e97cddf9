// Package authority is a master's side of package security. It verifies bearer tokens, applies
// revocations, and manages the keys of block tokens. It exists on every master and reads the
// applied state, so followers can serve reads too.
package authority

import (
	"cmp"
	"context"
	"encoding/binary"
	"hash/fnv"
	"io"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	protobuf "google.golang.org/protobuf/proto"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/security"
)

const (
	// KeyLifetime is how long the masters sign with one key. They accept the tokens of the last
	// maxKeys keys, so a file that stays open without reads keeps its access for about a week.
	KeyLifetime = 24 * time.Hour
	maxKeys     = 8
	keyBytes    = 32
)

// Config configures an Authority. All fields are required.
type Config struct {
	security.Config
	Host      host.Host
	State     *namespace.StateMachine
	Superuser string
	// ConfirmLeadership returns nil once State includes everything that was committed before the
	// call, and NotLeader on a follower.
	ConfirmLeadership func(context.Context) error
}

// Authority implements security.Authority. It is safe for concurrent use.
type Authority struct {
	Config
	Rate *security.RateLimit

	rotating *host.Mutex
	decoded  atomic.Pointer[decoded]
}

// decoded is derived from one version of the replicated records. It is immutable.
type decoded struct {
	from    *namespace.SecurityRecords
	keys    []*proto.BlockKey
	keyring *security.Keyring // of keys
	revoked []string          // sorted
	version uint64
	err     error // why keys is empty although the record is not
}

// New returns an Authority.
func New(c Config) *Authority {
	return &Authority{
		Config: c, Rate: security.NewRateLimit(c.Host, c.OperationsPerSecond), rotating: host.NewMutex(c.Host),
	}
}

// Enabled reports whether the cluster authenticates callers and requires block tokens.
func (a *Authority) Enabled() bool { return a.Peer != nil }

func (a *Authority) current() *decoded {
	records := a.State.Security()
	if d := a.decoded.Load(); d != nil && d.from == records {
		return d
	}

	d, keys := &decoded{from: records, revoked: slices.Sorted(maps.Keys(records.Revoked))}, &proto.Keys{}
	var plain string
	plain, d.err = a.Secrets.Open(string(records.BlockKeys))
	if d.err == nil {
		d.err = keys.UnmarshalVT([]byte(plain))
	}

	d.keys = keys.Keys
	d.keyring = security.NewKeyring(d.keys)
	sum := fnv.New64a()
	for _, k := range d.keys {
		sum.Write(binary.BigEndian.AppendUint32(nil, k.Id))
	}

	sum.Write([]byte(strings.Join(d.revoked, "\x00")))
	d.version = sum.Sum64()
	a.decoded.Store(d)
	return d
}

// Signer returns the Signer of p's block tokens.
func (a *Authority) Signer(p *security.Principal) security.Signer {
	if !a.Enabled() {
		return security.Signer{}
	}
	return a.current().keyring.Signer(p, a.Host.Now())
}

// Keys returns what workers need to check their callers. The caller must not modify its lists.
func (a *Authority) Keys() *proto.Keys {
	d := a.current()
	return &proto.Keys{Keys: d.keys, Revoked: d.revoked, Version: d.version, Now: a.Host.Now().UnixNano()}
}

// KeysVersion returns the version that Keys would have.
func (a *Authority) KeysVersion() uint64 { return a.current().version }

// RotateIfDue adds a key if there is no usable one, or if the newest is older than KeyLifetime. If
// the stored keys are not encrypted with the current secrets key, it adds a key and drops them.
func (a *Authority) RotateIfDue(ctx context.Context, e *namespace.Evaluator) error {
	d := a.current()
	_, needsReseal := a.Secrets.Reseal(string(d.from.BlockKeys))
	fresh := len(d.keys) > 0 && a.Host.Now().Sub(time.Unix(0, d.keys[0].Created)).Abs() < KeyLifetime
	if !a.Enabled() || (fresh && !needsReseal) {
		return nil
	}
	_, err := a.Rotate(ctx, e, needsReseal)
	return err
}

// Rotate makes the masters sign with a new key. With dropOld, all earlier tokens become invalid.
func (a *Authority) Rotate(
	ctx context.Context, e *namespace.Evaluator, dropOld bool,
) (*proto.RotateKeysResponse, error) {
	const op = "rotate the keys of block tokens"
	if !a.Enabled() {
		return nil, dfs.Errorf(dfs.UnsupportedFeature, op, "", "the masters run with --insecure, and use no tokens")
	}

	if err := a.rotating.Lock(ctx); err != nil {
		return nil, err
	}
	defer a.rotating.Unlock()

	random := make([]byte, 4+keyBytes)
	if _, err := io.ReadFull(a.Random, random); err != nil {
		return nil, dfs.Wrap(err, op, "")
	}

	// The ID is random, because a counter would repeat after a restore.
	keys := []*proto.BlockKey{
		{Id: binary.BigEndian.Uint32(random), Secret: random[4:], Created: a.Host.Now().UnixNano()},
	}
	if old := a.current().keys; !dropOld {
		keys = append(keys, old[:min(len(old), maxKeys-1)]...)
	}

	encoded, err := (&proto.Keys{Keys: keys}).MarshalVT()
	if err == nil {
		err = e.SetBlockKeys(ctx, []byte(a.Secrets.Seal(string(encoded))))
	}
	return &proto.RotateKeysResponse{Id: keys[0].Id, Keys: int32(len(keys))}, dfs.Wrap(err, op, "")
}

// Problems describes what is wrong with this master's credentials and keys.
func (a *Authority) Problems() (problems []string) {
	if a.Config.Problems != nil {
		problems = a.Config.Problems()
	}
	if err := a.current().err; err != nil {
		problems = append(problems, "the keys of block tokens cannot be read: "+dfs.DetailOf(err))
	}
	return problems
}

// VerifyToken implements security.Authority.
func (a *Authority) VerifyToken(ctx context.Context, token string) (*security.Principal, error) {
	if security.IsJWT(token) {
		if a.VerifyJWT == nil {
			return nil, security.Refuse("the token is a JWT, but the masters have no security.oidc.issuer")
		}
		return a.VerifyJWT(ctx, token)
	}

	id, _, _ := strings.Cut(token, ".")
	c, err := a.credential(security.CredentialKey(security.BearerToken, id))
	if err != nil || !c.Matches(token) {
		// A follower may lag, so only the leader can tell that a token does not exist. The leader
		// applies the creation of a token before any client receives that token.
		if err := cmp.Or(a.ConfirmLeadership(ctx), err); err != nil {
			return nil, err
		}
		return nil, security.Refuse("the token is unknown or revoked: ask for a new one")
	}

	if c.Unusable != "" {
		return nil, security.Refuse("the token is no longer valid, because %s: ask for a new one", c.Unusable)
	}
	return c.Principal(a.Superuser), nil
}

// credential returns a stored credential, or the zero value if there is none.
func (a *Authority) credential(key string) (c security.Credential, err error) {
	err = a.State.View(func(r inodestore.Reader) error {
		c, err = a.State.Credential(r, a.Secrets, a.Superuser, key)
		return err
	})
	return c, err
}

// Admit implements security.Authority.
func (a *Authority) Admit(_ context.Context, p *security.Principal) error {
	if p.Role == security.User && p.Identity().Superuser(a.Superuser) && !p.Scope().Restricted() {
		return security.Refuse("%v has the name of the superuser, which needs the role admin", p)
	}
	return a.State.Security().Revoked.Check(p)
}

// CheckRequest implements security.Authority. It enforces the user's rate, and replaces the
// identity in a request. Master.execute does both for a batch instead, so that a refusal does not
// end the stream that other batches share.
func (a *Authority) CheckRequest(ctx context.Context, p *security.Principal, _ time.Time, request any) error {
	user := p.Name
	switch m := request.(type) {
	case *proto.OperationBatch:
		return nil
	case *proto.CallbackRequest:
		return a.CheckSession(ctx, p, dfs.SessionID(m.Session))
	case identified:
		r := m.ProtoReflect()
		r.Mutable(r.Descriptor().Fields().ByName("identity")) // Create it if it is absent.
		claimed := m.GetIdentity()
		id, err := a.ActAs(p, rpc.IdentityFromProto(claimed))
		if err != nil {
			return err
		}

		user = id.User
		claimed.User = id.User
		claimed.Groups = id.Groups
		claimed.Gateway = id.Gateway
		claimed.Scope = rpc.ScopeToProto(id.Scope)
	}
	return a.Rate.Wait(ctx, p, user, 1)
}

// ActAs is like p.ActAs, but returns the user's current groups, and refuses a revoked user. Every
// request passes through it, including those of gateways, shared FUSE mounts and running jobs.
func (a *Authority) ActAs(p *security.Principal, claimed dfs.Identity) (dfs.Identity, error) {
	id, err := p.ActAs(claimed)
	if err != nil {
		return id, err
	}
	return a.State.CurrentIdentity(id, a.Superuser)
}

// identified is a request with an identity.
type identified interface {
	protobuf.Message
	GetIdentity() *proto.Identity
}

// CheckSession returns PermissionDenied if a user names the session of another principal. Session
// IDs are easy to guess, and a session controls its owner's locks, open writes and retries.
func (a *Authority) CheckSession(ctx context.Context, p *security.Principal, id dfs.SessionID) error {
	const op = "check session"
	if id == 0 || p.MayImpersonate() {
		return nil
	}

	owner, exists := a.State.SessionOwner(id)
	if !exists {
		if err := a.ConfirmLeadership(ctx); err != nil {
			return err
		}
		owner, exists = a.State.SessionOwner(id)
	}

	if !exists {
		return dfs.Errorf(dfs.SessionExpired, op, "", "session %d has expired or was never opened: open a new one", id)
	} else if owner != p.Holder() {
		return dfs.Errorf(dfs.PermissionDenied, op, "", "session %d does not belong to %v", id, p)
	}
	return nil
}
