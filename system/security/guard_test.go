package security

import (
	"context"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
)

// scriptedAuthority says that every token is alice's, unless it has an error.
type scriptedAuthority struct {
	Authority
	err error
}

func (a *scriptedAuthority) VerifyToken(context.Context, string) (*Principal, error) {
	return alice, a.err
}

// TestTokenGrace checks that only an outage extends the life of a token, for a limited time, and
// only that of a token that was verified before.
func TestTokenGrace(t *testing.T) {
	const grace = 10 * time.Minute
	down, revoked := dfs.Errorf(dfs.Unavailable, "", "", "down"), dfs.Errorf(dfs.Unauthenticated, "", "", "revoked")
	clock, authority := fixedClock{now: new(now)}, &scriptedAuthority{}
	g := NewGuard(clock, Config{}, authority, nil)
	g.TokenGrace = grace

	for i, step := range []struct {
		after    time.Duration
		err      error
		accepted bool
	}{
		{0, down, false}, {0, nil, true}, {grace - time.Minute, down, true}, {2 * time.Minute, down, false},
		{0, nil, true}, {time.Minute, revoked, false}, {0, down, false},
	} {
		*clock.now = clock.now.Add(step.after)
		authority.err = step.err
		if _, err := g.tokenOwner(t.Context(), "token"); (err == nil) != step.accepted {
			t.Errorf("step %d: got %v, want accepted = %v", i, err, step.accepted)
		}
	}
}
