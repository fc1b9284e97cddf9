package security

import (
	"slices"
	"strings"

	"github.com/forebay/forebay/system/dfs"
)

// Membership overrides what credentials say about whether one user is in one group.
type Membership struct {
	User   string `json:"user"`
	Group  string `json:"group"`
	Member bool   `json:"member"`
}

// The values of a Membership's record.
const (
	added   = "added"
	removed = "removed"
)

const nameRule = "the name of a user or group must have 1 to 256 bytes of UTF-8, and no NUL"

func isName(name string) bool {
	return name != "" && len(name) <= dfs.MaxUserBytes && !strings.Contains(name, "\x00") &&
		strings.ToValidUTF8(name, "") == name
}

// Record encodes m for the journal. Records sort by user.
func (m Membership) Record() (key string, value []byte) {
	key = m.User + "\x00" + m.Group
	if m.Member {
		return key, []byte(added)
	}
	return key, []byte(removed)
}

// ParseMembership is the inverse of Record. It returns InvalidArgument for a malformed record.
func ParseMembership(key, value []byte) (Membership, error) {
	const op = "read group membership"
	user, group, _ := strings.Cut(string(key), "\x00")
	if !isName(user) || !isName(group) {
		return Membership{}, dfs.Errorf(dfs.InvalidArgument, op, "", nameRule)
	}
	if string(value) != added && string(value) != removed {
		return Membership{}, dfs.Errorf(dfs.InvalidArgument, op, "", "want the value %s or %s", added, removed)
	}
	return Membership{User: user, Group: group, Member: string(value) == added}, nil
}

// Memberships holds the overrides of each user, ordered by group.
type Memberships map[string][]Membership

// Apply returns id with its overrides. Added groups come last. It does not modify id.Groups.
func (all Memberships) Apply(id dfs.Identity) dfs.Identity {
	overrides := all[id.User]
	if len(overrides) == 0 {
		return id
	}

	id.Groups = slices.Clone(id.Groups)
	for _, m := range overrides {
		switch {
		case m.Member == id.MemberOf(m.Group):
		case m.Member:
			id.Groups = append(id.Groups, m.Group)
		default:
			id.Groups = slices.DeleteFunc(id.Groups, func(group string) bool { return group == m.Group })
			if id.Gateway != "" {
				// The kernel's checks have counted this group, so the master must make its own.
				id.Gateway = id.User
			}
		}
	}
	return id
}
