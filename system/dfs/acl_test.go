package dfs

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
)

const plainList = "user::rw-,group::r--,other::---"

func TestParseACLRefuses(t *testing.T) {
	long := plainList + ",mask::rwx"
	for i := range MaxACLEntries {
		long += fmt.Sprintf(",user:%d:r--", i)
	}

	for why, text := range map[string]string{
		"empty":             "",
		"no others":         "user::rw-,group::r--",
		"no mask":           plainList + ",user:ann:r--",
		"twice":             plainList + ",mask::rwx,user:ann:r--,user:ann:rwx",
		"a named mask":      plainList + ",mask::rwx,mask:ann:rwx",
		"short permissions": plainList + ",mask::rw",
		"unknown class":     plainList + ",all::rwx",
		"too long":          long,
	} {
		if _, err := ParseACL(text); !IsKind(err, InvalidArgument) {
			t.Errorf("%s: %v", why, err)
		}
	}
}

// TestACLAllows checks each step of the access check algorithm of acl(5).
func TestACLAllows(t *testing.T) {
	a, err := ParseACL("other::--x,mask::rw-,group:writers:-w-,group::r--,user:ann:rwx,user:bob:---,user::r-x")
	if err != nil {
		t.Fatal(err)
	}

	for _, c := range []struct {
		why     string
		who     Identity
		may, no uint32
	}{
		{"the owner is not masked", Identity{User: "owner", Groups: []string{"writers"}}, 5, 2},
		{"a named user is masked", Identity{User: "ann", Groups: nil}, 6, 1},
		{"a named user's groups are ignored", Identity{User: "bob", Groups: []string{"staff"}}, 0, 4},
		{"groups do not add up", Identity{User: "cy", Groups: []string{"staff", "writers"}}, 2, 6},
		{"a group member does not get the other permissions", Identity{User: "cy", Groups: []string{"staff"}}, 4, 1},
		{"the others are not masked", Identity{User: "di", Groups: nil}, 1, 4},
		{"the anonymous user is not the owner", Identity{}, 1, 4},
	} {
		if !a.Allows(c.who, "owner", "staff", c.may) || a.Allows(c.who, "owner", "staff", c.no) {
			t.Error(c.why)
		}
	}
}

// TestPlainGivesNoMore checks that Plain never grants a permission that the ACL denies.
func TestPlainGivesNoMore(t *testing.T) {
	a, _ := ParseACL(plainList + ",mask::rwx,user:ann:rwx,group:guests:rwx")
	plain, _ := ParseACL(plainList)
	rng := rand.New(rand.NewPCG(1, 2))
	for range 5000 {
		for i := range a {
			a[i].Perm = rng.Uint32N(8)
		}

		who := Identity{
			User:   []string{"owner", "ann", "bob"}[rng.IntN(3)],
			Groups: []string{"staff", "guests"}[rng.IntN(2) : 1+rng.IntN(2)],
		}
		mode := a.Plain(a.Mode())
		want := rng.Uint32N(8)
		if plain.WithMode(mode).Allows(who, "owner", "staff", want) && !a.Allows(who, "owner", "staff", want) {
			t.Fatalf("mode %o gives %v permissions %o, and %v does not", mode, who, want, a)
		}
	}
}

// FuzzParseACL checks that a parsed ACL is unchanged by formatting and reparsing, and that WithMode
// sets any mode on it.
func FuzzParseACL(f *testing.F) {
	f.Add(plainList, uint32(0o751))
	f.Add(plainList+",mask::r--,group:a b:rwx", uint32(0o4070))

	f.Fuzz(func(t *testing.T, text string, mode uint32) {
		a, err := ParseACL(text)
		if err != nil {
			return
		}
		if again, err := ParseACL(a.String()); err != nil || a.WithMode(mode).Mode() != mode&0o777 ||
			!slices.Equal(a, again) {
			t.Errorf("%v comes back as %v, %v, and with mode %o is %v", a, again, err, mode, a.WithMode(mode))
		}
	})
}
