package nemesis

import (
	"math/rand/v2"
	"slices"
	"time"
)

// Packet loss is modeled as an application sees it through TCP, which never leaves a gap in a
// stream. Usually the data is retransmitted, which delays everything behind it. Sometimes the
// connection breaks in the middle of a message.
const (
	retransmitDelay = 200 * time.Millisecond // Linux's minimum retransmission timeout
	breakOneIn      = 3                      // one loss in this many breaks the connection
)

// loss is the network's packet loss state. The zero value loses nothing.
type loss struct {
	node  string // if not empty, only the links of this node lose data
	rate  float64
	rng   *rand.Rand
	count int64
}

// Lose makes the links of a node, or all links if node is empty, lose the given fraction of their
// data until Heal is called. Each read from a proxied connection is lost or delivered as a unit,
// called a chunk.
func (n *Network) Lose(node string, share float64, seed uint64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.loss = loss{node: node, rate: share, rng: rand.New(rand.NewPCG(seed, 0))}
}

// Lost returns the number of chunks lost since Lose was called. Heal resets it.
func (n *Network) Lost() int64 {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.loss.count
}

// applyLoss decides at random whether c is lost. A lost chunk is either delayed, as by a
// retransmission, or truncated, in which case breaks is true and the caller must close the
// connection. The random sequence depends only on the seed, but which chunks it affects depends on
// timing.
func (n *Network) applyLoss(direction [2]string, c chunk) (arrives chunk, breaks bool) {
	n.mu.Lock()
	defer n.mu.Unlock()

	l := &n.loss
	spared := l.node != "" && !slices.Contains(direction[:], l.node)
	if spared || l.rate == 0 || l.rng.Float64() >= l.rate {
		return c, false
	}

	l.count++
	if l.rng.IntN(breakOneIn) == 0 {
		return chunk{c.data[:l.rng.IntN(len(c.data))], c.at}, true
	}
	return chunk{c.data, c.at.Add(retransmitDelay)}, false
}
