package rpc

import (
	"strings"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
)

// TestEnumsMatch checks that each enum value of the protocol has the same number as its constant in
// package dfs, because conversions between the two are plain casts.
func TestEnumsMatch(t *testing.T) {
	fileTypes := map[dfs.FileType]string{
		dfs.TypeFile: "file", dfs.TypeDirectory: "directory", dfs.TypeSymlink: "symlink", dfs.TypeSpecial: "special",
	}
	for prefix, enum := range map[string]struct {
		values map[int32]string
		name   func(int32) string
	}{
		"FILE_TYPE_":     {pb.FileType_name, func(v int32) string { return fileTypes[dfs.FileType(v)] }},
		"READ_TYPE_":     {pb.ReadType_name, func(v int32) string { return dfs.ReadType(v).String() }},
		"WRITE_TYPE_":    {pb.WriteType_name, func(v int32) string { return dfs.WriteType(v).String() }},
		"PERSIST_STATE_": {pb.PersistState_name, func(v int32) string { return dfs.PersistState(v).String() }},
	} {
		for v, want := range enum.values {
			if got := prefix + strings.ToUpper(enum.name(v)); got != want {
				t.Errorf("value %d is %s in package dfs, but %s in the protocol", v, got, want)
			}
		}
	}

	if got := dfs.Kind(pb.ErrorKind_ERROR_KIND_STALE); got != dfs.Stale {
		t.Errorf("the protocol's last error kind is %v in package dfs, want %v", got, dfs.Stale)
	}
}
