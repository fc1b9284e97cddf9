package transfer

import (
	"math"
	"time"
)

// The width of a lane is the fewest streams that reach the highest throughput. It is found by
// probes: measure the throughput, change the number of streams, and measure again. A probe that pays
// is followed by a bolder one. One that does not is taken back, and after a rest the next goes the
// other way.
//
// When more streams bring no more throughput, each of them has become slower, so this narrows a lane
// whose latency rises. It does not matter whether the link, the store, the disk or the CPU is the
// cause. Latencies are not compared with the lowest one seen, because those of a real store vary
// tenfold without any load.
const (
	firstWidth = 4
	minWidth   = 2
	maxWidth   = 4096

	// A probe multiplies or divides the streams by a step, which is squared after a success.
	firstStep, smallStep, maxStep = 2, 1.25, 4
	// Streams pay if the throughput grows at least with this power of their number.
	minElasticity = 0.3

	// Measurements take rounds. In a round, each stream does one unit of work on average: a
	// part, a small request, or unitBytes of a download.
	unitBytes    = 1 << 20
	minRoundTime = 20 * time.Millisecond
	// The first round after a change is discarded, since it has the start of the new streams.
	warmUpRounds = 1
	// wideningRounds is how long more streams have to show that they pay.
	wideningRounds = 3
	// If rounds take slowdown times as long as before the last probe, the next one narrows at once.
	slowdown = 8
	// A rest takes at least so many rounds, and so much time.
	restRounds, restTime = 4, time.Second

	// A part can take seconds. So at first the width doubles without proof, up to what a link of 100
	// Gbit/s needs, while the streams each pass unitBytes to their sockets within hopefulRoundTime.
	hopefulRoundTime = time.Second
	maxHopefulWidth  = 256

	// The width shrinks by backOff if more than refusedShare of the streams is refused within a round.
	// A store fails a few requests at any load. It then rests for longer, and for cautionTime it grows
	// only in small steps.
	refusedShare, backOff        = 1.0 / 16, 0.7
	refusedRestTime, cautionTime = 10 * time.Second, time.Minute
)

// width is the state of the search. The zero value is not valid.
type width struct {
	limit int

	step     float64 // of the current or next probe; below 1 it narrows
	probing  bool
	base     sample        // the measurement before the probe
	rest     time.Duration // to measure for before the next probe
	draining bool          // the streams beyond a lowered limit have not ended yet

	hopeful   bool      // see hopefulRoundTime
	last      time.Time // of the latest observation
	round     sample    // the unfinished round
	rounds    int       // finished since the limit has changed
	measured  sample    // their sum, without the warm-up
	refusals  int       // in this round
	refusedAt time.Time
}

// progress is what streams have done.
type progress struct {
	work        int64 // in bytes
	units       float64
	unconfirmed int64 // bytes that sockets have taken
}

// progressOf returns the progress of a download.
func progressOf(bytes int64) progress {
	return progress{work: bytes, units: float64(bytes) / unitBytes}
}

// sample is a measurement over some time.
type sample struct {
	progress
	seconds       float64
	streamSeconds float64
}

func (s sample) rate() float64    { return float64(s.work) / s.seconds }
func (s sample) streams() float64 { return s.streamSeconds / s.seconds }

func (s sample) roundSeconds() float64 { return s.streamSeconds / s.units }

func (s *sample) add(other sample) {
	s.work += other.work
	s.units += other.units
	s.unconfirmed += other.unconfirmed
	s.seconds += other.seconds
	s.streamSeconds += other.streamSeconds
}

// observation describes a lane since the previous one.
type observation struct {
	progress
	streams int
	misses  int  // the urgent ones, if only small tasks were waiting
	backlog bool // tasks were waiting
	excess  bool // more tasks were running than the limit allows
}

func newWidth() width {
	return width{limit: firstWidth, step: firstStep, hopeful: true}
}

// observe may change the limit. Only time with a backlog counts, because at other times the limit
// has no effect.
func (w *width) observe(now time.Time, o observation) {
	seconds := max(now.Sub(w.last).Seconds(), 0)
	w.last = now
	w.draining = w.draining && o.excess
	if o.backlog && !w.isCautious() {
		// Small tasks inherit the streams of a burst of misses. With fewer they would never get
		// ahead of those readers, and the bursts would go on.
		w.limit = min(max(w.limit, o.misses), maxWidth)
	}
	if !o.backlog || w.draining {
		return
	}

	w.round.add(sample{o.progress, seconds, seconds * float64(o.streams)})
	if w.round.seconds < minRoundTime.Seconds() {
		return
	}

	streams := math.Round(w.round.streams())
	if w.hopeful && float64(w.round.unconfirmed) >= streams*unitBytes {
		w.hopeful = w.round.seconds <= hopefulRoundTime.Seconds() && streams < maxHopefulWidth
		if w.hopeful {
			w.setLimit(min(streams*firstStep, maxHopefulWidth))
			return
		}
		w.step = 1 / smallStep
	}
	if o.work == 0 || w.round.units < streams {
		return
	}

	w.rounds++
	if w.rounds > warmUpRounds {
		w.measured.add(w.round)
		w.decide(w.rounds - warmUpRounds)
	}
	w.round, w.refusals = sample{}, 0
}

func (w *width) isCautious() bool { return w.last.Sub(w.refusedAt).Abs() < cautionTime }

// decide acts on a measurement of the given number of rounds.
func (w *width) decide(rounds int) {
	widens := w.step > 1
	switch {
	case !w.probing && w.measured.roundSeconds() > slowdown*w.base.roundSeconds():
		w.step = 1.0 / maxStep // as when large files follow small ones on a slow link
		w.probe()
	case w.rest > 0 && (rounds < restRounds || w.measured.seconds < w.rest.Seconds()):
	case !w.probing:
		w.probe()
	case w.probePays():
		w.step = min(max(w.step*w.step, 1.0/firstStep), maxStep)
		if w.isCautious() {
			w.step = min(w.step, smallStep)
		}
		w.probe()
	case widens && rounds < wideningRounds:
	case widens:
		// Keep as many of the new streams as the gain accounts for.
		gain := min(max(w.measured.rate()/w.base.rate(), 1), w.step)
		w.settle(w.base.streams()*gain, 1/smallStep)
	default:
		w.settle(w.base.streams(), smallStep)
	}
}

// probePays reports whether the new number of streams is the better one.
func (w *width) probePays() bool {
	growth := w.measured.streams() / w.base.streams()
	expected := w.base.rate() * math.Pow(growth, minElasticity)
	moved := math.Log(growth)/math.Log(w.step) > 0.25 // A bound or urgent streams may have prevented that.
	return moved && w.measured.rate() >= expected
}

// probe makes the current measurement the base, and takes a step of at least one stream.
func (w *width) probe() {
	w.base, w.probing = w.measured, true
	w.hopeful, w.rest = false, 0
	streams := math.Round(w.base.streams())
	if w.step > 1 {
		w.setLimit(math.Ceil(streams * w.step))
	} else {
		w.setLimit(math.Floor(streams * w.step))
	}
}

// settle ends the probes for a while.
func (w *width) settle(streams, nextStep float64) {
	w.probing, w.hopeful = false, false
	w.step, w.rest = nextStep, restTime
	w.setLimit(streams)
}

func (w *width) setLimit(streams float64) {
	limit := int(math.Round(min(max(streams, minWidth), maxWidth)))
	w.draining = limit < w.limit
	w.limit = limit
	w.round, w.measured = sample{}, sample{}
	w.rounds, w.refusals = 0, 0
}

// refused records a refusal while the given number of streams are running. The streams from before
// a reduction do not cause another.
func (w *width) refused(streams int) {
	if w.draining {
		return
	}

	w.refusals++
	if float64(w.refusals) > refusedShare*float64(w.limit) {
		w.settle(float64(min(streams, w.limit))*backOff, smallStep)
		w.refusedAt, w.rest = w.last, refusedRestTime
	}
}
