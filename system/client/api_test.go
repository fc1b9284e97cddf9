package client_test

import (
	"reflect"
	"strings"
	"testing"
	"time"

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

// TestDialWithoutCluster checks that Dial fails if no master responds.
func TestDialWithoutCluster(t *testing.T) {
	_, err := client.Dial(t.Context(), []string{"127.0.0.1:1"}, func(c *client.Config) {
		c.Timeout = 50 * time.Millisecond
	})
	if !dfs.IsKind(err, dfs.DeadlineExceeded) {
		t.Errorf("got %v, want DeadlineExceeded", err)
	}
}
