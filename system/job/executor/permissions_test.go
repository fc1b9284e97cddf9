package executor

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/forebay/forebay/system/dfs"
)

// allows reports whether p gives the bits in want to a user other than the owner.
func allows(p permissions, who dfs.Identity, want uint32) bool {
	acl := p.acl
	if acl == nil || p.mode&0o070 == 0 {
		acl = dfs.ACL{{Class: dfs.ACLUser}, {Class: dfs.ACLGroup}, {Class: dfs.ACLOther}}.WithMode(p.mode)
	}
	return acl.Allows(who, "owner", p.group, want)
}

// TestWithin checks that the intersection of random permissions grants only what both grant.
func TestWithin(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	name := func() string { return fmt.Sprint(r.IntN(3)) }
	random := func() permissions {
		p := permissions{mode: r.Uint32N(0o1000), group: name()}
		if r.IntN(2) == 0 {
			p.acl, _ = dfs.ParseACL(fmt.Sprintf("user::---,user:%s:---,group::---,group:%s:---,mask::---,other::---",
				name(), name()))
		}
		for i := range p.acl {
			p.acl[i].Perm = r.Uint32N(8)
		}
		p.acl = p.acl.WithMode(p.mode)
		return p
	}

	for range 50_000 {
		a, b := random(), random()
		who := dfs.Identity{User: name(), Groups: []string{name(), name()}[:r.IntN(3)]}
		want := r.Uint32N(7) + 1
		if both := a.within(b); allows(both, who, want) && (!allows(a, who, want) || !allows(b, who, want)) {
			t.Fatalf("%v within %v is %v, which gives %o to %v", a, b, both, want, who)
		}
	}
}
