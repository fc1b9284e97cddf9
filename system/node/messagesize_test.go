//go:build e2e

package node

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/testenv"
)

// The tests in this file make valid requests whose answers together exceed one gRPC message.

// openBatchSession returns a function that sends its operations in exactly one batch. How a client
// groups operations depends on timing.
func openBatchSession(t *testing.T, c *Cluster) func(...*proto.Operation) []*proto.Result {
	t.Helper()
	pool := rpc.NewPool(host.NewReal(), 0)
	t.Cleanup(func() { _ = pool.Close() })

	conn, err := pool.Get(c.Masters()[0])
	if err != nil {
		t.Fatal(err)
	}

	batch := &proto.OperationBatch{Identity: &proto.Identity{User: "root"}, TimeoutNs: int64(time.Minute)}
	execute := func(operations ...*proto.Operation) []*proto.Result {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()

		batch.Operations = operations
		response, err := proto.NewMetadataClient(conn).Execute(ctx, batch)
		if err != nil || response.Error != nil {
			t.Fatal(err, response.GetError())
		}
		return response.Results
	}

	open := &proto.Operation{Kind: &proto.Operation_OpenSession{OpenSession: &proto.OpenSession{Nonce: 1}}}
	batch.Session = execute(open)[0].Session
	return execute
}

func TestLargeListing(t *testing.T) { testenv.Virtual(t, testLargeListing) }

func testLargeListing(t *testing.T) {
	_, cl := start(t, 1, 1)
	ctx := t.Context()

	var want []string
	for i := range 80 {
		name := fmt.Sprintf("/d/f-%02d", i)
		err := cl.WriteFile(ctx, name, nil, client.WithParents(), client.WithWriteType(dfs.WriteMustCache))
		for j := 0; j < 4 && err == nil; j++ {
			err = cl.SetXattr(ctx, name, fmt.Sprint("user.", j), make([]byte, 60<<10), client.XattrAny)
		}
		if err != nil {
			t.Fatal(err)
		}
		want = append(want, name)
	}

	var got []string
	for s, err := range cl.List(ctx, "/d") {
		if err != nil {
			t.Fatal(err)
		}
		got = append(got, string(s.Path))
	}

	if !slices.Equal(got, want) {
		t.Errorf("listed %v, want %v", got, want)
	}
}

// TestLargeMutationResults relies on each result including the directory's two ACLs.
func TestLargeMutationResults(t *testing.T) { testenv.Virtual(t, testLargeMutationResults) }

func testLargeMutationResults(t *testing.T) {
	c, cl := start(t, 1, 1)
	ctx := t.Context()
	if err := cl.Mkdir(ctx, "/d", client.WithWriteType(dfs.WriteMustCache)); err != nil {
		t.Fatal(err)
	}

	acl := []byte("user::rwx,group::r-x,mask::rwx,other::---")
	for i := range 240 {
		acl = fmt.Appendf(acl, ",user:%0250d:r-x", i)
	}
	if err := cl.SetXattr(ctx, "/d", dfs.DefaultACLXattr, acl, client.XattrAny); err != nil {
		t.Fatal(err)
	}

	var mkdirs []*proto.Operation
	for i := range uint64(160) {
		mkdirs = append(mkdirs, &proto.Operation{Sequence: i + 1, Kind: &proto.Operation_MakeDirectory{
			MakeDirectory: &proto.MakeDirectory{Path: fmt.Sprint("/d/", i), Mode: 0o755, MustCache: true},
		}})
	}

	execute := openBatchSession(t, c)
	resent := 0
	for i, result := range execute(mkdirs...) {
		if dfs.IsKind(rpc.ErrorFromProto(result.Error), dfs.DeadlineExceeded) {
			resent++
			result = execute(mkdirs[i])[0]
		}
		if result.Status.GetPath() != mkdirs[i].GetMakeDirectory().Path {
			t.Errorf("mkdir %d: path %q, error %v", i, result.Status.GetPath(), result.Error)
		}
	}

	if resent == 0 {
		t.Error("all results fit into one response")
	}
}
