//go:build e2e

package cli

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/testenv"
)

// echoMaster fails every operation with an error that describes the requested consistency.
type echoMaster struct{ pb.UnimplementedMetadataServer }

func (echoMaster) Stream(stream rpc.OperationStream) error {
	return rpc.ServeStream(host.NewReal(), stream, 1, func(_ context.Context, b *pb.OperationBatch) *pb.ResultBatch {
		err := dfs.Errorf(dfs.NotFound, "stat", "/f", "%v, any master: %v", b.Consistency, b.AnyMaster)
		return &pb.ResultBatch{Results: []*pb.Result{{Error: rpc.ErrorToProto(err)}}}
	})
}

// TestConsistencyReachesTheMaster checks that the client.consistency setting determines the
// consistency level in read requests.
func TestConsistencyReachesTheMaster(t *testing.T) {
	testenv.Virtual(t, testConsistencyReachesTheMaster)
}

func testConsistencyReachesTheMaster(t *testing.T) {
	var addresses []any
	for range 2 {
		s, err := host.NewReal().Listen("127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		pb.RegisterMetadataServer(s, echoMaster{})
		s.Serve()
		defer s.Stop(t.Context())
		addresses = append(addresses, s.Addr())
	}

	for value, want := range map[string]string{
		"linearizable": "LINEARIZABLE, any master: false",
		"followers":    "LINEARIZABLE, any master: true",
		"stale":        "STALE, any master: false",
	} {
		environ := []string{fmt.Sprintf("FOREBAY_MASTERS=%s,%s", addresses...), "FOREBAY_CLIENT_CONSISTENCY=" + value}
		if _, _, errs := forebay(t, environ, "fs", "getfattr", "/f"); !strings.Contains(errs, want) {
			t.Errorf("%s: %q, want %q", value, errs, want)
		}
	}
}
