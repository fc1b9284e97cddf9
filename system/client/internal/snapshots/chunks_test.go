package snapshots

import (
	"context"
	"slices"
	"testing"

	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/snapshot/manifest"
	"github.com/forebay/forebay/system/testenv"
)

func TestChunkCacheIsBounded(t *testing.T) { testenv.Virtual(t, testChunkCacheIsBounded) }

func testChunkCacheIsBounded(t *testing.T) {
	chunk, err := manifest.Decode([]byte("FBMANIF1\x00"))
	if err != nil {
		t.Fatal(err)
	}

	var fetched []uint64
	fetch := func(_ context.Context, q *pb.ReadManifestRequest) (*manifest.Chunk, error) {
		fetched = append(fetched, q.Source.Id)
		return chunk, nil
	}

	c := newChunkCache(host.NewReal(), 2*chunk.MemoryBytes(), fetch)
	for _, id := range []uint64{1, 2, 1, 3, 1, 2} {
		_, _ = c.load(t.Context(), &pb.ReadManifestRequest{Source: &pb.SnapshotSource{Id: id}, Chunk: chunk.Ref()})
	}

	if want := []uint64{1, 2, 3, 2}; !slices.Equal(fetched, want) {
		t.Errorf("fetched the chunks of the snapshots %v, want %v", fetched, want)
	}
}
