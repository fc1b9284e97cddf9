package placement

import (
	"encoding/binary"
	"math"
	"slices"
	"unique"

	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
)

// Standing is what must be known about a worker's past to find blocks after the placement has
// changed. The leader gives each join and each change of a capacity a stamp, which only grows.
//
// A block's root is the worker that ranks first for it. A worker is a former root of the block, and
// may hold the only copy, if all workers that outrank it have joined since it last settled.
type Standing struct {
	// Joined is the stamp at which the worker last joined, returned or grew.
	Joined int64
	// Settled is the stamp up to which the worker has handed its blocks over to their new roots.
	Settled int64
	// CapacityBytes is the worker's highest capacity since then.
	CapacityBytes int64
}

// StandingFromProto converts a message, which may be nil.
func StandingFromProto(m *pb.Standing) Standing {
	return Standing{Joined: m.GetJoined(), Settled: m.GetSettled(), CapacityBytes: m.GetCapacityBytes()}
}

// Proto converts s to a message.
func (s Standing) Proto() *pb.Standing {
	return &pb.Standing{Joined: s.Joined, Settled: s.Settled, CapacityBytes: s.CapacityBytes}
}

const standingBytes = 24

// AppendStanding appends the encoding of s to a list for NewHistory.
func AppendStanding(list []byte, s Standing) []byte {
	for _, field := range []int64{s.Joined, s.Settled, s.CapacityBytes} {
		list = binary.LittleEndian.AppendUint64(list, uint64(field))
	}
	return list
}

// History is a ring with the standings of its workers. It is immutable.
type History struct {
	*Ring
	Changed int64 // the latest stamp

	// The standings stay encoded, so that the thousands of workers of a simulation share them.
	standings unique.Handle[string]
	leaving   bool // some worker is being decommissioned
}

// NewHistory decodes the leader's list of members.
func NewHistory(m *pb.Members) (*History, error) {
	ring, err := Decode(m.Version, m.Placement)
	if err != nil {
		return nil, err
	}
	if len(m.Standings) != standingBytes*len(ring.workers) {
		return nil, dfs.Errorf(dfs.Unknown, "list members", "",
			"%d workers have %d bytes of standings: see the master's log", len(ring.workers), len(m.Standings))
	}

	return &History{
		Ring: ring, Changed: m.Changed, standings: unique.Make(string(m.Standings)),
		leaving: slices.ContainsFunc(ring.workers, func(w Worker) bool { return w.Decommissioning }),
	}, nil
}

func (h *History) standing(i int) Standing {
	record := h.standings.Value()[i*standingBytes:]
	field := func(at int) int64 { return int64(binary.LittleEndian.Uint64([]byte(record[at : at+8]))) }
	return Standing{Joined: field(0), Settled: field(8), CapacityBytes: field(16)}
}

// Member returns the worker with an ID, or nil.
func (h *History) Member(id dfs.WorkerID) *Worker {
	if i, ok := h.byID[id]; ok {
		return &h.workers[i]
	}
	return nil
}

// shrunk reports whether worker i ranks lower than it did with the standing s.
func (h *History) shrunk(i int, s Standing) bool { return h.weights[i] < float64(s.CapacityBytes) }

// formerScore is like score, for worker i as it was with the standing s.
func (h *History) formerScore(i int, s Standing, b dfs.BlockID, seed uint64) float64 {
	switch {
	case !h.shrunk(i, s):
		return h.score(i, b, seed)
	case h.equalWeights: // Convert the weighted score to the scale of the others.
		return math.Pow(uniform(h.seeds[i], seed), h.weights[i]/float64(s.CapacityBytes))
	case h.rendezvous:
		return -float64(s.CapacityBytes) / math.Log(uniform(h.seeds[i], seed))
	}

	former := h.workers[i]
	former.Decommissioning = false
	former.Tiers = []Tier{{CapacityBytes: s.CapacityBytes}}
	return h.policy.Score(b, &former)
}

// outranks reports whether worker i ranks before one, and had joined at the given stamp.
func (h *History) outranks(i int, one ranked, stamp int64, b dfs.BlockID, seed uint64) bool {
	return i != one.index && h.standing(i).Joined <= stamp && h.before(ranked{i, h.score(i, b, seed)}, one)
}

// wasFirst reports whether one ranks before all workers that had joined at the given stamp.
func (h *History) wasFirst(one ranked, stamp int64, b dfs.BlockID, seed uint64) bool {
	for i := range h.workers {
		if h.outranks(i, one, stamp, b, seed) {
			return false
		}
	}
	return true
}

// FormerRoots returns up to n former roots of b, which must be at least 1, without its current
// root. All workers in service are known to have settled up to the given stamp.
func (h *History) FormerRoots(b dfs.BlockID, settled int64, n int) []*Worker {
	if len(h.workers) == 0 || (settled >= h.Changed && !h.leaving) {
		return nil
	}

	seed := blockSeed(b)
	root := h.byID[h.First(b).ID]
	var found []ranked
	for i := range h.workers {
		s := h.standing(i)
		if !h.workers[i].Decommissioning {
			s.Settled = max(s.Settled, settled)
			if s.Settled >= h.Changed {
				continue
			}
		}

		one := ranked{i, h.formerScore(i, s, b, seed)}
		if i != root && !h.outranks(root, one, s.Settled, b, seed) && h.wasFirst(one, s.Settled, b, seed) {
			found = append(found, one)
		}
	}
	return h.workersOf(h.likeliest(found, n))
}

// likeliest sorts former roots by rank and keeps n of them. These include the one that has been
// unsettled for longest, which has the block if it was not read during a series of joins.
func (h *History) likeliest(found []ranked, n int) []ranked {
	slices.SortFunc(found, func(a, b ranked) int {
		if h.before(a, b) {
			return -1
		}
		return 1
	})

	for i := n; i < len(found); i++ {
		if h.standing(found[i].index).Settled < h.standing(found[n-1].index).Settled {
			found[n-1] = found[i]
		}
	}
	return found[:min(len(found), n)]
}

// Displaced returns a function that reports whether a member with the standing s is a former root
// of a block and not its current one. It returns nil if there can be no such block. For a block
// that stays, the cost depends only on the number of workers that have joined.
func (h *History) Displaced(id dfs.WorkerID, s Standing) func(dfs.BlockID) bool {
	self := h.byID[id]
	var rivals []int
	for i := range h.workers {
		if i != self && (h.shrunk(self, s) || h.standing(i).Joined > s.Settled) {
			rivals = append(rivals, i)
		}
	}
	if len(rivals) == 0 {
		return nil
	}

	return func(b dfs.BlockID) bool {
		seed := blockSeed(b)
		now := ranked{self, h.score(self, b, seed)}
		outranked := slices.ContainsFunc(rivals, func(i int) bool { return h.outranks(i, now, h.Changed, b, seed) })
		return outranked && h.wasFirst(ranked{self, h.formerScore(self, s, b, seed)}, s.Settled, b, seed)
	}
}
