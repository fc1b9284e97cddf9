package namespace

import (
	"math"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// TestCreateBounds: each number and text at its bound and one beyond, and the combinations that
// mean nothing.
func TestCreateBounds(t *testing.T) {
	cache := proto.WriteType(dfs.WriteMustCache)
	for name, c := range map[string]struct {
		op   *proto.CreateFile
		want dfs.Kind // 0: it is fine
	}{
		"nothing":             {&proto.CreateFile{}, 0},
		"the last write type": {&proto.CreateFile{WriteType: proto.WriteType(dfs.WriteAsyncThrough)}, 0},
		"one write type more": {
			&proto.CreateFile{WriteType: proto.WriteType(dfs.WriteAsyncThrough) + 1}, dfs.InvalidArgument,
		},
		"the last TTL action": {&proto.CreateFile{TtlAction: proto.TTLAction(dfs.TTLFree)}, 0},
		"one TTL action more": {
			&proto.CreateFile{TtlAction: proto.TTLAction(dfs.TTLFree) + 1}, dfs.InvalidArgument,
		},
		"the longest TTL": {&proto.CreateFile{Ttl: math.MaxInt64}, 0},
		"the longest link": {
			&proto.CreateFile{WriteType: cache, Symlink: strings.Repeat("l", dfs.MaxLinkBytes-1)}, 0,
		},
		"a link too long": {
			&proto.CreateFile{WriteType: cache, Symlink: strings.Repeat("l", dfs.MaxLinkBytes)}, dfs.NameTooLong,
		},
		"a link that replaces": {
			&proto.CreateFile{WriteType: cache, Symlink: "l", Overwrite: true}, dfs.InvalidArgument,
		},
		"a link in a store": {
			&proto.CreateFile{WriteType: proto.WriteType(dfs.WriteThrough), Symlink: "l"}, dfs.InvalidArgument,
		},
		"a special file": {
			&proto.CreateFile{WriteType: cache, Special: strings.Repeat("s", maxSpecialBytes)}, 0,
		},
		"a special file too long": {
			&proto.CreateFile{WriteType: cache, Special: strings.Repeat("s", maxSpecialBytes+1)}, dfs.InvalidArgument,
		},
		"a special file and a link": {
			&proto.CreateFile{WriteType: cache, Special: "s", Symlink: "l"}, dfs.InvalidArgument,
		},
		"an empty file":               {&proto.CreateFile{Empty: true}, 0},
		"an empty file that replaces": {&proto.CreateFile{Empty: true, Overwrite: true}, dfs.InvalidArgument},
		"as many copies as there are": {
			&proto.CreateFile{ReplicationMin: 3, ReplicationMax: 3, ReplicationDurable: 3}, 0,
		},
		"at least, and no most":        {&proto.CreateFile{ReplicationMin: math.MaxInt32}, 0},
		"at most, and no least":        {&proto.CreateFile{ReplicationMax: 1}, 0},
		"more at least than at most":   {&proto.CreateFile{ReplicationMin: 2, ReplicationMax: 1}, dfs.InvalidArgument},
		"fewer than no copies at most": {&proto.CreateFile{ReplicationMax: -1}, dfs.InvalidArgument},
	} {
		err := checkCreate(c.op, "/dir/file")
		if (err == nil) != (c.want == 0) ||
			err != nil && (!dfs.IsKind(err, c.want) || !strings.Contains(err.Error(), "/dir/file")) {
			t.Errorf("%s: %v, want kind %d", name, err, c.want)
		}
	}
}

// TestLengthBounds: no length within the bound gives more blocks than the walks over them are made
// for, and none overflows.
func TestLengthBounds(t *testing.T) {
	for _, block := range []int64{minBlockSizeBytes, dfs.DefaultBlockSizeBytes, maxBlockSizeBytes} {
		most := block*MaxFileBlocks - 1
		for length, fine := range map[int64]bool{
			0: true, 1: true, most: true, most + 1: false, math.MaxInt64: false, -1: false, math.MinInt64: false,
		} {
			if err := checkLength(length, block, "complete", "/f"); (err == nil) != fine {
				t.Errorf("%d bytes in blocks of %d: %v", length, block, err)
			}
			if fine && (length+block-1)/block > MaxFileBlocks {
				t.Errorf("%d bytes are more than %d blocks of %d", length, MaxFileBlocks, block)
			}
		}
	}
	if err := checkLength(math.MaxInt64, 0, "load", "/directory"); err != nil { // what has no blocks has no bound
		t.Error(err)
	}
}

// TestXattrFlags: what setxattr(2) and removexattr(2) say of a name that is there and of one that
// is not; a refusal changes nothing.
func TestXattrFlags(t *testing.T) {
	l := newLeader(t)
	l.end(t, asRoot, l.begin(t, asRoot, "/f", dfs.WriteMustCache))
	out, err := l.e.SetXattr(background, asRoot, "/f", &proto.SetXattr{Name: "user.there", Value: []byte("old")})
	done(t, out, err)
	for _, c := range []struct {
		what string
		op   *proto.SetXattr
		want dfs.Kind
	}{
		{"create what is there", &proto.SetXattr{Name: "user.there", Create: true}, dfs.AlreadyExists},
		{"replace what is not", &proto.SetXattr{Name: "user.new", Replace: true}, dfs.NotFound},
		{"remove what is not", &proto.SetXattr{Name: "user.new", Remove: true}, dfs.NotFound},
		{"create and replace what is there", &proto.SetXattr{Name: "user.there", Create: true, Replace: true},
			dfs.AlreadyExists},
		{"create and replace what is not",
			&proto.SetXattr{Name: "user.new", Create: true, Replace: true}, dfs.NotFound},
		{"no name", &proto.SetXattr{Value: []byte("x")}, dfs.InvalidArgument},
	} {
		if _, err := l.e.SetXattr(background, asRoot, "/f", c.op); !dfs.IsKind(err, c.want) {
			t.Errorf("%s: %v", c.what, err)
		}
	}
	if _, err := l.e.SetXattr(background, as("eve"), "/f",
		&proto.SetXattr{Name: "user.there", Create: true}); !dfs.IsKind(err, dfs.PermissionDenied) {
		t.Errorf("who may not write learns what is there: %v", err)
	}
	before := l.peek(t, "/f")
	if len(before.Xattr) != 1 || string(before.Xattr["user.there"]) != "old" {
		t.Errorf("refusals left %q", before.Xattr)
	}
	for _, op := range []*proto.SetXattr{
		{Name: "user.new", Create: true}, {Name: "user.there", Replace: true, Value: []byte("new")},
		{Name: "user.new", Remove: true},
	} {
		out, err := l.e.SetXattr(background, asRoot, "/f", op)
		done(t, out, err)
		value, there := l.peek(t, "/f").Xattr[op.Name]
		if there == op.Remove || there && (value == nil || string(value) != string(op.Value)) {
			t.Errorf("%+v left %q, there %t", op, value, there)
		}
	}
	if after := l.peek(t, "/f"); after.Version != before.Version || !after.ModTime.Equal(before.ModTime) {
		t.Errorf("attributes changed the content: version %d to %d, %v to %v",
			before.Version, after.Version, before.ModTime, after.ModTime)
	}
}
