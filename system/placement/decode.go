package placement

import (
	"bytes"
	"sync"
	"weak"

	"google.golang.org/protobuf/proto"

	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
)

// With 3,000 workers, a Ring takes most of an idle client's memory. Rings are immutable and depend
// only on the encoded worker list, so all clients of a process share them.

// maxRings limits the number of cached rings. Further rings are built but not shared.
const maxRings = 64

// rings holds weak references to the rings in use in this process.
var rings = ringCache{byVersion: make(map[uint64]weak.Pointer[sharedRing])}

type ringCache struct {
	mu sync.Mutex
	// Versions are unique only within a cluster, so get also compares the encodings.
	byVersion map[uint64]weak.Pointer[sharedRing]
}

// sharedRing is a ring together with its encoding.
type sharedRing struct {
	Ring
	encoded []byte
}

// get implements Decode. It holds mu while it builds a ring, so that clients that receive the same
// placement concurrently build it once.
func (c *ringCache) get(version uint64, encoded []byte) (*Ring, error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if have := c.byVersion[version].Value(); have != nil && bytes.Equal(have.encoded, encoded) {
		return &have.Ring, nil
	}

	var p pb.Placement
	if err := proto.Unmarshal(encoded, &p); err != nil {
		return nil, dfs.Errorf(dfs.Unknown, "list workers", "",
			"cannot decode the master's placement (%v): see its log", err)
	}

	policy, ok := policies.Lookup(p.Policy)
	if !ok {
		return nil, dfs.Errorf(dfs.InvalidArgument, "list workers", "", "the cluster uses the placement policy %q, "+
			"but this program has only %v: use a build that registers it", p.Policy, Names())
	}

	workers := make([]Worker, len(p.Workers))
	tiers := make([]Tier, len(p.Workers))
	for i, w := range p.Workers {
		tiers[i] = Tier{CapacityBytes: w.CapacityBytes}
		workers[i] = Worker{
			ID: dfs.WorkerID(w.Id), Address: w.Address, Live: true, Tiers: tiers[i : i+1],
			Decommissioning: w.Decommissioning, Machine: w.Machine, Zone: w.Zone,
		}
	}

	made := &sharedRing{*newRing(workers, policy), encoded}
	if len(c.byVersion) >= maxRings {
		for key, p := range c.byVersion {
			if p.Value() == nil {
				delete(c.byVersion, key)
			}
		}
	}

	if _, old := c.byVersion[version]; old || len(c.byVersion) < maxRings {
		c.byVersion[version] = weak.Make(made)
	}
	return &made.Ring, nil
}

// InOrderFor returns workers in the order in which readers try them for block b. It omits workers
// that are not in the placement.
func InOrderFor(version uint64, placement []byte, b dfs.BlockID, workers []dfs.WorkerID) ([]dfs.WorkerID, error) {
	r, err := rings.get(version, placement)
	if err != nil {
		return nil, err
	}
	var ids []dfs.WorkerID
	for _, w := range r.RankOnly(b, workers) {
		ids = append(ids, w.ID)
	}
	return ids, nil
}

// Decode returns the ring of an encoded pb.Placement with the given version. It may retain encoded,
// which the caller must not modify afterwards.
func Decode(version uint64, encoded []byte) (*Ring, error) { return rings.get(version, encoded) }
