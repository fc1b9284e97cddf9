package blockmanager

import (
	"fmt"
	"testing"

	gproto "google.golang.org/protobuf/proto"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/internal/blockmap"
	"github.com/forebay/forebay/system/proto"
)

// BenchmarkTakeBatch measures the master's CPU time per registered block, including decoding, for
// files of 1 and 16 blocks. The simulator's cost parameter registerPerKiloByte comes from the
// 1-block case.
func BenchmarkTakeBatch(b *testing.B) {
	for _, perFile := range []int{1, 16} {
		b.Run(fmt.Sprintf("blocks=%d", perFile), func(b *testing.B) {
			const batch = 10_000
			m := blockmap.New()
			bytes := 0
			for i := range b.N {
				b.StopTimer()
				message := batchOf(batch/perFile, perFile, i)
				bytes += len(message)
				b.StartTimer()
				var got proto.RegisterRequest
				if err := gproto.Unmarshal(message, &got); err != nil {
					b.Fatal(err)
				}
				m.AddList(dfs.WorkerID(fmt.Sprint("worker-", i/4)), blockIDs(got.Files))
			}

			blocks := float64(b.N * batch)
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/blocks, "ns/block")
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(bytes)*1024, "ns/KiB")
		})
	}
}

// batchOf returns the i-th encoded registration batch. No two batches share a file.
func batchOf(files, perFile, i int) []byte {
	message := &proto.RegisterRequest{}
	for f := range files {
		held := &proto.CachedFile{Inode: 1<<40 + uint64(i*files+f), Version: 1}
		for index := range perFile {
			held.Blocks = append(held.Blocks, uint32(index))
		}
		message.Files = append(message.Files, held)
	}

	encoded, err := gproto.Marshal(message)
	if err != nil {
		panic(err)
	}
	return encoded
}
