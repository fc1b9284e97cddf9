package placement

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
)

// TestPolicies checks that a ring follows the policy that the leader names, that the policy's
// scores agree with the ring's own, and that no policy prefers a decommissioning worker.
func TestPolicies(t *testing.T) {
	decode := func(policy string) (*Ring, error) {
		p := &pb.Placement{Policy: policy}
		for i := range 8 {
			p.Workers = append(p.Workers,
				&pb.PlacedWorker{Id: fmt.Sprint(i), CapacityBytes: int64(10 - i), Decommissioning: i == 0})
		}
		encoded, _ := proto.Marshal(p)
		return Decode(1, encoded)
	}

	byBlock, _ := decode("")
	byFile, _ := decode("whole-file")
	for i := range uint32(100) {
		file := dfs.FileVersion{Inode: dfs.InodeID(i)}
		got := byFile.Rank(dfs.BlockID{File: file, Index: i}, 8)
		want := byBlock.First(dfs.BlockID{File: file})
		if got[0].ID != want.ID || !got[7].Decommissioning {
			t.Fatalf("block %d: the first worker is %s and the last %s, want %s and 0",
				i, got[0].ID, got[7].ID, want.ID)
		}
	}

	if _, err := decode("theirs"); err == nil || !strings.Contains(err.Error(), "registers it") {
		t.Errorf("an unknown policy gave %v", err)
	}
}
