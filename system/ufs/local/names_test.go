package local

import (
	"errors"
	"os/user"
	"strconv"
	"testing"

	"github.com/forebay/forebay/system/dfs"
)

// TestIDNamesCache checks that idNames looks up each ID once, including unknown ones, and stays
// bounded.
func TestIDNamesCache(t *testing.T) {
	var n idNames
	var names map[uint32]string
	lookups := 0
	find := func(id string) (string, error) {
		lookups++
		if id == "7" {
			return "seven", nil
		}
		return "", errors.New("unknown")
	}

	for range 3 {
		if a, b := n.lookup(&names, 7, find), n.lookup(&names, 8, find); a != "seven" || b != "8" {
			t.Errorf("7 is called %q, 8 %q", a, b)
		}
	}

	if lookups != 2 {
		t.Errorf("two IDs took %d lookups", lookups)
	}

	for id := range uint32(3 * idNamesMax) {
		n.lookup(&names, id, find)
		if len(names) > idNamesMax {
			t.Fatalf("%d names are cached", len(names))
		}
	}

	if got := n.lookup(&names, 7, find); got != "seven" {
		t.Errorf("after eviction, 7 is called %q", got)
	}
}

// TestOwnersByNameAndNumber checks that lookupIDs accepts names and any valid number, and
// rejects everything else.
func TestOwnersByNameAndNumber(t *testing.T) {
	me, err := user.Current()
	if err != nil {
		t.Skip("this process has no user")
	}

	mine, _ := strconv.Atoi(me.Uid)
	for _, tt := range []struct {
		owner, group *string
		uid, gid     int
	}{{nil, nil, -1, -1}, {new("4000123"), nil, 4000123, -1}, {nil, new("17"), -1, 17}, {&me.Username, nil, mine, -1},
		{new("0"), new("0"), 0, 0}, {new("no-such-name-here"), new("-1"), noAccount, noAccount}} {
		uid, gid, err := lookupIDs("test", "f", tt.owner, tt.group)
		if err != nil || uid != tt.uid || gid != tt.gid {
			t.Errorf("%+v: %d and %d, %v", tt, uid, gid, err)
		}
	}

	for _, tt := range [][2]*string{{new(""), nil},
		// chown(2) would read these as root or as "no change".
		{new("4294967296"), nil}, {new("4294967295"), nil}, {nil, new("4294967296")},
		{nil, new("99999999999999999999")}} {
		if _, _, err := lookupIDs("test", "f", tt[0], tt[1]); !dfs.IsKind(err, dfs.InvalidArgument) {
			t.Errorf("an invalid name: %v", err)
		}
	}
}
