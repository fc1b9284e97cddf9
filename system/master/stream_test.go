package master

import (
	"errors"
	"io"
	"testing"

	"github.com/forebay/forebay/system/journal"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// endless is a stream that always has another batch.
type endless struct{ rpc.OperationStream }

func (endless) Recv() (*proto.OperationBatch, error) { return &proto.OperationBatch{}, nil }

// ledBy is a journal that implements only Leader.
type ledBy struct {
	journal.Journal
	leader string
}

func (j ledBy) Leader() string { return j.leader }

// TestFollowerEndsStream checks that a follower ends a stream after one batch, but only if another
// master is the leader.
func TestFollowerEndsStream(t *testing.T) {
	for leader, ends := range map[string]bool{"": false, "m1": false, "m2": true} {
		s := &leaderOnlyStream{
			OperationStream: endless{}, m: &Master{cfg: Config{ID: "m1"}, journal: ledBy{leader: leader}},
		}
		if b, err := s.Recv(); b == nil || err != nil {
			t.Errorf("led by %q, the first batch: %v, %v", leader, b, err)
		}
		if _, err := s.Recv(); errors.Is(err, io.EOF) != ends {
			t.Errorf("led by %q, after it: %v, want the end: %v", leader, err, ends)
		}
	}
}
