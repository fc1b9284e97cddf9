package master

import (
	"errors"
	"io"
	"testing"

	"github.com/forebay/forebay/system/journal"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// endlessStream is a stream that always has another batch.
type endlessStream struct{ rpc.OperationStream }

func (endlessStream) Recv() (*proto.OperationBatch, error) { return &proto.OperationBatch{}, nil }

// fixedLeaderJournal is a journal that implements only Leader.
type fixedLeaderJournal struct {
	journal.Journal
	leader string
}

func (j fixedLeaderJournal) Leader() string { return j.leader }

// TestFollowerEndsStream checks that a follower ends a stream after one batch, but only if another
// master is the leader.
func TestFollowerEndsStream(t *testing.T) {
	for leader, ends := range map[string]bool{"": false, "m1": false, "m2": true} {
		s := &leaderOnlyStream{
			OperationStream: endlessStream{},
			m:               &Master{cfg: Config{ID: "m1"}, journal: fixedLeaderJournal{leader: leader}},
		}
		if b, err := s.Recv(); b == nil || err != nil {
			t.Errorf("leader %q, first batch: %v, %v", leader, b, err)
		}
		if _, err := s.Recv(); errors.Is(err, io.EOF) != ends {
			t.Errorf("leader %q, second batch: %v, want EOF: %v", leader, err, ends)
		}
	}
}
