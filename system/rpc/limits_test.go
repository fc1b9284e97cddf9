package rpc

import (
	"bytes"
	"fmt"
	"runtime"
	"testing"

	"google.golang.org/grpc/mem"

	pb "github.com/forebay/forebay/system/proto"
)

// TestLargeRequestsPass checks that the largest requests that Forebay itself sends are within the
// limit on decoded sizes.
func TestLargeRequestsPass(t *testing.T) {
	heartbeat := &pb.HeartbeatRequest{}
	complete := &pb.CompleteFile{}
	batch := &pb.OperationBatch{}

	for i := range 10_000 {
		file := &pb.CachedFile{Inode: uint64(i), Version: 1, Blocks: []uint32{0}}
		heartbeat.Added, heartbeat.Removed = append(heartbeat.Added, file), append(heartbeat.Removed, file)
	}

	for i := range 4096 {
		heartbeat.Accessed = append(heartbeat.Accessed, &pb.FileAccess{Inode: uint64(i), UfsPath: "a"})
		batch.Operations = append(batch.Operations,
			&pb.Operation{Kind: &pb.Operation_CreateFile{CreateFile: &pb.CreateFile{Path: "/a"}}})
	}

	for i := range 100_000 {
		complete.Blocks = append(complete.Blocks,
			&pb.BlockLocations{Index: uint32(i), Workers: []string{fmt.Sprintf("%016x", i)}})
	}

	large := &pb.OperationBatch{Operations: []*pb.Operation{{Kind: &pb.Operation_CompleteFile{CompleteFile: complete}}}}
	for _, m := range []vtMessage{heartbeat, batch, large} {
		wire, _ := plain.Marshal(m)
		if err := plain.Unmarshal(wire, m); err != nil {
			t.Errorf("%T of %d bytes: %v", m, wire.Len(), err)
		}
	}
}

// FuzzDecodedSize repeats a piece of a batch up to a megabyte, and checks the memory that decoding
// it allocates.
func FuzzDecodedSize(f *testing.F) {
	f.Add([]byte{0x32, 0x00}, uint32(500_000))             // empty operations
	f.Add([]byte{0x32, 0x02, 0x52, 0x00}, uint32(10_000))  // empty GetStatus operations
	f.Add([]byte{0x22, 0x02, 0x12, 0x00}, uint32(200_000)) // empty groups
	f.Add([]byte{0x7b}, uint32(1_000_000))                 // nested groups

	f.Fuzz(func(t *testing.T, piece []byte, count uint32) {
		wire := bytes.Repeat(piece, min(int(count), 1<<20/max(len(piece), 1)))
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_ = plain.Unmarshal(mem.BufferSlice{mem.SliceBuffer(wire)}, &pb.OperationBatch{})
		runtime.ReadMemStats(&after)
		// Growing a slice allocates about five times its final size in all.
		if got, limit := int(after.TotalAlloc-before.TotalAlloc),
			5*(decodedAllowanceBytes+maxExpansion*len(wire)); got > limit {
			t.Errorf("%d bytes allocated %d, want at most %d", len(wire), got, limit)
		}
	})
}
