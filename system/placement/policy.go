package placement

import (
	"math"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/registry"
)

// Policy decides where blocks are cached. The leader names the policy, and masters and clients each
// evaluate it. Its results must therefore depend only on the arguments, and it must be safe for
// concurrent use.
type Policy interface {
	// Score returns how well w suits b, as a finite number. Readers and writers try the workers
	// with the highest scores first. Only the ID, the address and the capacity of w are set.
	Score(b dfs.BlockID, w *Worker) float64
}

var policies registry.Registry[Policy]

func init() {
	Register("rendezvous", Rendezvous{})
	Register("whole-file", wholeFile{})
}

// Register makes a policy available as a value of the configuration key master.placement. Masters,
// workers and Go clients must all register it when they start. Register panics if the name is
// taken.
func Register(name string, p Policy) { policies.Register(name, p) }

// Names returns the names of the policies, the default first.
func Names() []string { return policies.Names() }

// Rendezvous is weighted rendezvous hashing, and its zero value is the default policy. Every worker
// gets a pseudorandom score for a block, so that:
//
//   - A worker ranks first for a share of the blocks proportional to its capacity.
//   - Adding or removing a worker moves only the blocks for which that worker ranks first.
//
// Workers are weighted by capacity rather than by free space, because placement must not change
// with every block that is written.
type Rendezvous struct{}

// Score implements Policy. The score is -capacity/ln(u), with u uniform in (0,1) (Schindelhauer and
// Schomaker, SPAA 2005).
func (Rendezvous) Score(b dfs.BlockID, w *Worker) float64 {
	return -weight(w) / math.Log(uniform(workerSeed(w.ID), blockSeed(b)))
}

// wholeFile places all blocks of a file on the same workers.
type wholeFile struct{ Rendezvous }

func (p wholeFile) Score(b dfs.BlockID, w *Worker) float64 {
	return p.Rendezvous.Score(dfs.BlockID{File: b.File}, w)
}
