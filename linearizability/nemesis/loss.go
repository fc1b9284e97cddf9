package nemesis

import (
	"math/rand/v2"
	"time"
)

// Loss is made as programs see it through TCP, which never leaves a hole in a stream. Mostly what was lost is sent again, and everything
// behind it waits. Sometimes the connection breaks, in the middle of a message, and what was under way is gone.
const (
	resendAfter = 200 * time.Millisecond // Linux's least retransmission timeout
	breakOneIn  = 3                      // of the losses
)

// loss is that of a whole network; the zero value loses nothing.
type loss struct {
	share float64
	rng   *rand.Rand
	count int64
}

// Lose has all links lose a share of their chunks, until Heal. The seed decides which, by the order in which they come.
func (n *Network) Lose(share float64, seed uint64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.loss = loss{share: share, rng: rand.New(rand.NewPCG(seed, 0))}
}

// Lost is how many chunks were lost since Lose. Heal forgets it.
func (n *Network) Lost() int64 {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.loss.count
}

// fate gives what arrives of a chunk, and whether its connection breaks behind that.
// The draws follow from the seed, but which chunk gets which depends on the machine's timing: a run repeats its share of losses, not their places.
func (n *Network) fate(c chunk) (arrives chunk, breaks bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	l := &n.loss
	if l.share == 0 || l.rng.Float64() >= l.share {
		return c, false
	}
	l.count++
	if l.rng.IntN(breakOneIn) == 0 {
		return chunk{c.data[:l.rng.IntN(len(c.data))], c.at}, true
	}
	return chunk{c.data, c.at.Add(resendAfter)}, false
}
