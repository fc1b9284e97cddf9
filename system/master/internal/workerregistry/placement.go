package workerregistry

import (
	"encoding/binary"
	"hash/fnv"
	"maps"
	"slices"
	"strings"

	gproto "google.golang.org/protobuf/proto"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// The placement lists the live workers with their addresses and capacities. Clients use it to
// choose workers for blocks. It is polled by thousands of clients and rarely changes, so it is
// versioned and encoded only once.
//
// The version is the XOR of the hashes of all live workers' entries, so it depends only on the
// content. After a failover it returns to its old value once the same workers have registered, and
// clients need not fetch the placement again.

// encodedPlacement is an encoded placement and its version.
type encodedPlacement struct {
	version uint64
	encoded []byte
}

// SetPolicy sets the name of the placement policy. It must be called at most once, before any other
// method. The name is part of the version, so clients notice a new leader with another policy.
func (r *Registry) SetPolicy(name string) {
	r.policy, r.placementHash = name, entryHash(&proto.WorkerInfo{Id: name})
}

// Expect adds a worker of the previous leader to the placement, until a worker with its ID or
// address registers, or until StopExpecting. It must be called before the first Begin.
func (r *Registry) Expect(p *proto.PlacedWorker) {
	r.mu.Lock()
	defer r.mu.Unlock()

	w := &worker{live: true, info: &proto.WorkerInfo{
		Id: p.Id, Address: p.Address, Machine: p.Machine, Zone: p.Zone,
		Tiers: []*proto.TierInfo{{CapacityBytes: p.CapacityBytes}},
	}}
	r.expected = append(r.expected, w)
	r.updatePlacement(w)
}

// StopExpecting removes the workers that have not registered from the placement.
func (r *Registry) StopExpecting() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.dropExpected(func(*proto.WorkerInfo) bool { return true })
}

// dropExpected undoes Expect for the matching workers. The caller must hold r.mu.
func (r *Registry) dropExpected(match func(*proto.WorkerInfo) bool) {
	r.expected = slices.DeleteFunc(r.expected, func(w *worker) bool {
		if !match(w.info) {
			return false
		}
		r.removeFromPlacement(w)
		return true
	})
}

// updatePlacement updates the hash of the list of live workers, which serves as the list's version,
// after w has changed. The caller must hold r.mu.
func (r *Registry) updatePlacement(w *worker) {
	now := uint64(0)
	if w.live {
		now = entryHash(w.info)
		if r.decommissioning[dfs.WorkerID(w.info.Id)] {
			now = mix(now)
		}
	}
	r.placementHash ^= w.placementHash ^ now
	w.placementHash = now
}

// removeFromPlacement removes a worker from the placement hash. The caller must hold r.mu.
func (r *Registry) removeFromPlacement(w *worker) {
	r.placementHash ^= w.placementHash
	w.placementHash = 0
}

// entryHash returns the hash of a worker's placement entry.
func entryHash(info *proto.WorkerInfo) uint64 {
	h := fnv.New64a()
	for _, part := range []string{info.Id, info.Address, info.Machine, info.Zone} {
		// Length prefixes make the encoding unambiguous.
		_, _ = h.Write(binary.BigEndian.AppendUint32(nil, uint32(len(part))))
		_, _ = h.Write([]byte(part)) // Writing to a hash never fails.
	}
	_, _ = h.Write(binary.BigEndian.AppendUint64(nil, uint64(Capacity(info))))
	return mix(h.Sum64())
}

// mix is a bijective bit mixer.
func mix(x uint64) uint64 {
	x ^= x >> 32 // FNV's high bits depend little on the last bytes.
	x *= 0x9e3779b97f4a7c15
	return x ^ x>>29
}

// Capacity returns the total capacity in bytes of a worker's healthy tiers.
func Capacity(info *proto.WorkerInfo) (total int64) {
	for _, t := range info.Tiers {
		if !t.Failed {
			total += t.CapacityBytes
		}
	}
	return total
}

// Version returns the current version of the placement, the list of live workers that clients poll.
// It is never 0.
func (r *Registry) Version() uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.versionLocked()
}

func (r *Registry) versionLocked() uint64 { return max(r.placementHash, 1) }

// Placement returns the encoded list of live workers from which clients choose workers for blocks,
// and the list's version. The caller must not modify the bytes.
func (r *Registry) Placement() (version uint64, encoded []byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.placementLocked()
}

func (r *Registry) placementLocked() (version uint64, encoded []byte) {
	if v := r.versionLocked(); r.last.version != v {
		r.last = encodedPlacement{v, r.encode()}
	}
	return r.last.version, r.last.encoded
}

// encode encodes the live and expected workers, ordered by ID. The caller must hold r.mu.
func (r *Registry) encode() []byte {
	m := &proto.Placement{Policy: r.policy}
	for _, w := range slices.AppendSeq(slices.Clone(r.expected), maps.Values(r.workers)) {
		if w.live {
			one := &proto.PlacedWorker{
				Id: w.info.Id, Address: w.info.Address, CapacityBytes: Capacity(w.info),
				Machine: w.info.Machine, Zone: w.info.Zone,
			}
			if r.decommissioning[dfs.WorkerID(w.info.Id)] {
				one.Decommissioning, one.CapacityBytes = true, 0
			}
			m.Workers = append(m.Workers, one)
		}
	}

	slices.SortFunc(m.Workers, func(a, b *proto.PlacedWorker) int { return strings.Compare(a.Id, b.Id) })
	encoded, err := gproto.Marshal(m)
	if err != nil {
		panic(err) // IDs and addresses came from protobuf strings, so they are valid UTF-8.
	}
	return encoded
}
