package placement

import (
	"fmt"
	"runtime"
	"testing"
	"weak"

	"google.golang.org/protobuf/proto"

	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
)

func encodedPlacement(t *testing.T, n int) []byte {
	t.Helper()
	p := &pb.Placement{}
	for i := range n {
		p.Workers = append(p.Workers,
			&pb.PlacedWorker{Id: fmt.Sprint("w", i), Address: fmt.Sprint("a:", i), CapacityBytes: int64(i)})
	}

	data, err := proto.Marshal(p)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

// TestRingsAreShared checks that equal placements share a ring, that unused rings are freed, that
// the cache is bounded, and that a malformed placement is rejected.
func TestRingsAreShared(t *testing.T) {
	c := ringCache{byVersion: make(map[uint64]weak.Pointer[sharedRing])}
	get := func(version uint64, data []byte) *Ring {
		t.Helper()
		r, err := c.get(version, data)
		if err != nil {
			t.Fatal(err)
		}
		return r
	}

	data := encodedPlacement(t, 3)
	a := get(7, data)
	if w := a.workers[2]; len(a.workers) != 3 || w.ID != "w2" || w.Address != "a:2" ||
		w.CapacityBytes() != 2 || !w.Live {
		t.Errorf("%+v", a.workers)
	}
	if get(7, encodedPlacement(t, 3)) != a {
		t.Error("equal placements have two rings")
	}
	if b := get(7, encodedPlacement(t, 4)); b == a || len(b.workers) != 4 {
		t.Error("another cluster's placement of the same version has the same ring")
	}
	if _, err := c.get(8, []byte{0xff}); !dfs.IsKind(err, dfs.Unknown) {
		t.Errorf("no placement: %v", err)
	}

	var kept []*Ring
	for i := range 3 * maxRings {
		kept = append(kept, get(uint64(10+i), encodedPlacement(t, 10+i)))
	}

	if len(c.byVersion) != maxRings {
		t.Errorf("%d rings are remembered, the bound is %d", len(c.byVersion), maxRings)
	}

	runtime.KeepAlive(kept)
	runtime.GC()
	get(5, encodedPlacement(t, 5))
	if len(c.byVersion) > 3 {
		t.Errorf("%d unused rings are still cached", len(c.byVersion))
	}
	runtime.KeepAlive(a)
}
