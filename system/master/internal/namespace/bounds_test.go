package namespace

import (
	"math"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
)

// TestCreateBounds checks each field of CreateFile at and beyond its limit, and invalid
// combinations of fields.
func TestCreateBounds(t *testing.T) {
	cache := proto.WriteType(dfs.WriteMustCache)
	for name, c := range map[string]struct {
		op   *proto.CreateFile
		want dfs.Kind // 0 means success
	}{
		"nothing":            {&proto.CreateFile{}, 0},
		"highest write type": {&proto.CreateFile{WriteType: proto.WriteType(dfs.WriteAsyncThrough)}, 0},
		"write type out of range": {
			&proto.CreateFile{WriteType: proto.WriteType(dfs.WriteAsyncThrough) + 1}, dfs.InvalidArgument,
		},
		"longest symlink target": {
			&proto.CreateFile{WriteType: cache, Symlink: strings.Repeat("l", dfs.MaxLinkBytes-1)}, 0,
		},
		"symlink target too long": {
			&proto.CreateFile{WriteType: cache, Symlink: strings.Repeat("l", dfs.MaxLinkBytes)}, dfs.NameTooLong,
		},
		"symlink with overwrite": {
			&proto.CreateFile{WriteType: cache, Symlink: "l", Overwrite: true}, dfs.InvalidArgument,
		},
		"write-through symlink": {
			&proto.CreateFile{WriteType: proto.WriteType(dfs.WriteThrough), Symlink: "l"}, dfs.InvalidArgument,
		},
		"longest special file type": {
			&proto.CreateFile{WriteType: cache, Special: strings.Repeat("s", maxSpecialBytes)}, 0,
		},
		"special file type too long": {
			&proto.CreateFile{WriteType: cache, Special: strings.Repeat("s", maxSpecialBytes+1)}, dfs.InvalidArgument,
		},
		"special file and symlink": {
			&proto.CreateFile{WriteType: cache, Special: "s", Symlink: "l"}, dfs.InvalidArgument,
		},
		"empty file":                {&proto.CreateFile{Empty: true}, 0},
		"empty file with overwrite": {&proto.CreateFile{Empty: true, Overwrite: true}, dfs.InvalidArgument},
		"equal replica limits": {
			&proto.CreateFile{ReplicationMin: 3, ReplicationMax: 3, ReplicationDurable: 3}, 0,
		},
		"minimum replicas only":     {&proto.CreateFile{ReplicationMin: math.MaxInt32}, 0},
		"maximum replicas only":     {&proto.CreateFile{ReplicationMax: 1}, 0},
		"minimum above maximum":     {&proto.CreateFile{ReplicationMin: 2, ReplicationMax: 1}, dfs.InvalidArgument},
		"negative maximum replicas": {&proto.CreateFile{ReplicationMax: -1}, dfs.InvalidArgument},
	} {
		err := checkCreate(c.op, "/dir/file")
		if (err == nil) != (c.want == 0) ||
			(err != nil && (!dfs.IsKind(err, c.want) || !strings.Contains(err.Error(), "/dir/file"))) {
			t.Errorf("%s: %v, want kind %d", name, err, c.want)
		}
	}
}

// TestLengthBounds checks that no accepted length overflows or needs more than MaxFileBlocks
// blocks.
func TestLengthBounds(t *testing.T) {
	for _, block := range []int64{minBlockSizeBytes, dfs.DefaultBlockSizeBytes, maxBlockSizeBytes} {
		longest := block*MaxFileBlocks - 1
		for length, valid := range map[int64]bool{
			0: true, 1: true, longest: true, longest + 1: false, math.MaxInt64: false, -1: false, math.MinInt64: false,
		} {
			if err := checkLength(length, block, "complete", "/f"); (err == nil) != valid {
				t.Errorf("%d bytes in blocks of %d: %v", length, block, err)
			}
			if valid && (length+block-1)/block > MaxFileBlocks {
				t.Errorf("%d bytes are more than %d blocks of %d", length, MaxFileBlocks, block)
			}
		}
	}

	if err := checkLength(math.MaxInt64, 0, "load", "/directory"); err != nil {
		// Without a block size there is no limit.
		t.Error(err)
	}
}

// TestXattrFlags checks the setxattr(2) and removexattr(2) semantics for existing and missing
// names, and that a failed call changes nothing.
func TestXattrFlags(t *testing.T) { testenv.Virtual(t, testXattrFlags) }

func testXattrFlags(t *testing.T) {
	l := newLeader(t)
	l.complete(t, asRoot, l.create(t, asRoot, "/f", dfs.WriteMustCache))
	out, err := l.e.SetXattr(background, asRoot, "/f", &proto.SetXattr{Name: "user.there", Value: []byte("old")})
	done(t, out, err)

	for _, c := range []struct {
		what string
		op   *proto.SetXattr
		want dfs.Kind
	}{
		{"create existing", &proto.SetXattr{Name: "user.there", Create: true}, dfs.AlreadyExists},
		{"replace missing", &proto.SetXattr{Name: "user.new", Replace: true}, dfs.NotFound},
		{"remove missing", &proto.SetXattr{Name: "user.new", Remove: true}, dfs.NotFound},
		{"create and replace existing", &proto.SetXattr{Name: "user.there", Create: true, Replace: true},
			dfs.AlreadyExists},
		{"create and replace missing",
			&proto.SetXattr{Name: "user.new", Create: true, Replace: true}, dfs.NotFound},
		{"no name", &proto.SetXattr{Value: []byte("x")}, dfs.InvalidArgument},
	} {
		if _, err := l.e.SetXattr(background, asRoot, "/f", c.op); !dfs.IsKind(err, c.want) {
			t.Errorf("%s: %v", c.what, err)
		}
	}

	if _, err := l.e.SetXattr(background, as("eve"), "/f",
		&proto.SetXattr{Name: "user.there", Create: true}); !dfs.IsKind(err, dfs.PermissionDenied) {
		t.Errorf("without write permission: %v, want PermissionDenied", err)
	}

	before := l.peek(t, "/f")
	if len(before.Xattr) != 1 || string(before.Xattr["user.there"]) != "old" {
		t.Errorf("failed calls changed the attributes to %q", before.Xattr)
	}

	for _, op := range []*proto.SetXattr{
		{Name: "user.new", Create: true}, {Name: "user.there", Replace: true, Value: []byte("new")},
		{Name: "user.new", Remove: true},
	} {
		out, err := l.e.SetXattr(background, asRoot, "/f", op)
		done(t, out, err)
		value, there := l.peek(t, "/f").Xattr[op.Name]
		if there == op.Remove || (there && (value == nil || string(value) != string(op.Value))) {
			t.Errorf("after %+v the value is %q, present %t", op, value, there)
		}
	}

	if after := l.peek(t, "/f"); after.Version != before.Version || !after.ModTime.Equal(before.ModTime) {
		t.Errorf("attributes changed the content: version %d to %d, %v to %v",
			before.Version, after.Version, before.ModTime, after.ModTime)
	}
}
