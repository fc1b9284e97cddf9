package security

import (
	"context"
	"testing"

	"google.golang.org/grpc/metadata"

	"github.com/forebay/forebay/system/dfs"
)

// FuzzMembership checks that a record has only one encoding, and decides the membership.
func FuzzMembership(f *testing.F) {
	f.Add("ann\x00lab", added)
	f.Add("ann\x00staff", removed)

	f.Fuzz(func(t *testing.T, key, value string) {
		m, err := ParseMembership([]byte(key), []byte(value))
		if err != nil {
			return
		}

		id := Memberships{m.User: {m}}.Apply(dfs.Identity{User: m.User, Groups: []string{"staff", "staff"}})
		if k, v := m.Record(); k != key || string(v) != value || id.MemberOf(m.Group) != m.Member {
			t.Errorf("%q=%q gives %+v and %+v", key, value, m, id)
		}
	})
}

// TestUserOf checks that a gateway can charge a call to a user, and that a user cannot.
func TestUserOf(t *testing.T) {
	headers, _ := metadata.FromOutgoingContext(OnBehalfOf(t.Context(), "ann"))
	ctx := metadata.NewIncomingContext(t.Context(), headers)
	for role, want := range map[Role]string{Gateway: "ann", User: "caller"} {
		if got := UserOf(context.WithValue(ctx, principalKey{}, NewPrincipal(role, "caller"))); got != want {
			t.Errorf("%v: got %q, want %q", role, got, want)
		}
	}
}
