package posix

import "testing"

func TestRules(t *testing.T) {
	ann := User{"ann", "red"}
	bob := User{"bob", "red"}
	eve := User{"eve", "blue"}
	entry := func(owner User, mode uint32, content string) *Entry {
		return &Entry{Permissions{Owner: owner.Name, Group: owner.Group, Mode: mode}, content}
	}
	tree := Tree{
		"": entry(Root, 0o1777, ""), "/team": entry(ann, 0o770, ""), "/team/f": entry(ann, 0o644, "1"),
		"/team/own": entry(ann, 0o700, ""), "/team/own/f": entry(ann, 0o666, "2"), "/acl": entry(ann, 0o640, "3"),
	}
	tree["/acl"].Named = "eve"
	tree["/acl"].NamedBits = Read | Write

	for rule, holds := range map[string]bool{
		"the group reads":                     tree.May(bob, "/team/f", Read),
		"the group does not write":            !tree.May(bob, "/team/f", Write),
		"a closed directory hides its files":  !tree.May(eve, "/team/f", Read) && !tree.MayExpose(eve, "/team/f"),
		"unlinking needs only the directory":  tree.MayUnlink(bob, "/team/own"),
		"removing a tree needs all of it":     !tree.MayRemoveAll(bob, "/team/own") && tree.MayRemoveAll(ann, "/team"),
		"the sticky bit protects other users": !tree.MayUnlink(bob, "/team") && tree.MayUnlink(bob, "/new"),
		"the mask limits a named user":        tree.May(eve, "/acl", Read) && !tree.May(eve, "/acl", Write),
		"only the owner changes the mode":     tree.MayChmod(ann, "/acl") && !tree.MayChmod(bob, "/acl"),
	} {
		if !holds {
			t.Errorf("the model breaks the rule that %s", rule)
		}
	}
}
