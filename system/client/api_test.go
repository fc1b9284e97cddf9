package client_test

import (
	"reflect"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// TestAPIIsSmall checks the number of methods on Client, and that no method takes a dfs.Path or
// mentions a protobuf type.
func TestAPIIsSmall(t *testing.T) {
	if n := reflect.TypeFor[*client.Client]().NumMethod(); n > 40 {
		t.Errorf("Client has %d methods, want at most 40: put specialized ones in a package of their own", n)
	}
	for _, v := range []any{&client.Client{}, &client.File{}, &client.Writer{}} {
		for m := range reflect.TypeOf(v).Methods() {
			if s := m.Type.String(); strings.Contains(s, "proto.") || strings.Contains(s, "dfs.Path") {
				t.Errorf("%s has the signature %s", m.Name, s)
			}
		}
	}
}

// TestOptionsAreTypedByCall checks which calls the compiler allows for an option of each type.
func TestOptionsAreTypedByCall(t *testing.T) {
	for want, constructor := range map[string]any{
		"Copy Create CreateEmpty WriteFile":                  client.WithBlockSize,
		"Copy Create CreateEmpty Mkdir WriteFile":            client.WithMode,
		"Copy Create CreateEmpty Mkdir Symlink WriteFile":    client.WithParents,
		"Copy Create CreateEmpty Rename WriteFile":           client.WithIfVersion,
		"List Open Properties ReadFile Resolve Stat WalkDir": client.WithSyncInterval,
		"List Resolve Stat WalkDir":                          client.WithLocations,
		"List WalkDir":                                       client.WithStartAfter,
		"Open OpenStatus ReadFile ReadFiles":                 client.WithReadType,
		"Rename":                                             client.WithNoReplace,
	} {
		result := reflect.TypeOf(constructor).Out(0)
		var calls []string
		for m := range reflect.TypeFor[*client.Client]().Methods() {
			if m.Type.IsVariadic() && result.AssignableTo(m.Type.In(m.Type.NumIn()-1).Elem()) {
				calls = append(calls, m.Name)
			}
		}

		if got := strings.Join(calls, " "); got != want {
			t.Errorf("a %v is accepted by %s, want %s", result, got, want)
		}
	}
}

// TestDialWithoutCluster checks that Dial fails if no master responds.
func TestDialWithoutCluster(t *testing.T) {
	_, err := client.Dial(t.Context(), []string{"127.0.0.1:1"}, func(c *client.Config) {
		c.Timeout = 50 * time.Millisecond
	})
	if !dfs.IsKind(err, dfs.DeadlineExceeded) {
		t.Errorf("got %v, want DeadlineExceeded", err)
	}
}

// TestProtoFileNames checks that a program can link the client together with another library that
// has a file such as common.proto. Equal names would make it panic at startup.
func TestProtoFileNames(t *testing.T) {
	protoregistry.GlobalFiles.RangeFilesByPackage("forebay.v1", func(f protoreflect.FileDescriptor) bool {
		if !strings.HasPrefix(f.Path(), "forebay/v1/") {
			t.Errorf("the protocol registers the name %s", f.Path())
		}
		return true
	})
}
