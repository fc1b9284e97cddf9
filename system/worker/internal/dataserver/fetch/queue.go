package fetch

import (
	"maps"
	"time"

	"github.com/forebay/forebay/system/dfs"
)

// Guesses wait in the queues of their under store, whichever client sent them. A reader's miss does
// not, and does not wait for a guess that has not begun. The number of goroutines that serve a
// queue grows while their latency stays near the lowest seen. It shrinks if the under store, its
// rate limit or the worker is saturated, so that misses do not queue behind guesses there either.
const (
	maxQueuedGuesses                     = 4096
	firstGuesses, minGuesses, maxGuesses = 16, 2, 128
	latencyFactor, latencyMargin         = 2, 50 * time.Millisecond
	// minLatency keeps one copy from another worker from making the store look saturated.
	minLatency = 10 * time.Millisecond
	// A queue forgets its limit after this time without work.
	queueIdleTime = time.Minute
)

// Guess fetches data that no reader has asked for yet. It reports whether it has waited for a
// fetch.
type Guess func() (fetched bool)

type queueKey struct {
	mount   dfs.MountID
	extents bool // the guesses are parts of large files
}

// guessQueue is guarded by the fetcher's mu.
type guessQueue struct {
	waiting        []Guess
	running, limit int
	fastest        time.Duration
	lastUsed       time.Time
}

// Enqueue calls each of guesses later, in order but several at a time. It does not block. It
// returns ResourceExhausted, and calls none, if too many are waiting for the mount's store.
func (f *Fetcher) Enqueue(mount dfs.MountID, guesses []Guess) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.enqueueLocked(queueKey{mount: mount}, guesses)
}

func (f *Fetcher) enqueueLocked(key queueKey, guesses []Guess) error {
	now := f.h.Now()
	q := f.queues[key]
	if q == nil || q.isIdle(now) {
		maps.DeleteFunc(f.queues, func(_ queueKey, q *guessQueue) bool { return q.isIdle(now) })
		q = &guessQueue{limit: firstGuesses}
		f.queues[key] = q
	}
	if len(q.waiting)+len(guesses) > maxQueuedGuesses {
		return dfs.Errorf(dfs.ResourceExhausted, "prefetch", "", "too many files are waiting for the under store")
	}

	q.lastUsed = now
	q.waiting = append(q.waiting, guesses...)
	f.staffLocked(q)
	return nil
}

func (q *guessQueue) isIdle(now time.Time) bool {
	return q.running == 0 && now.Sub(q.lastUsed) > queueIdleTime
}

// staffLocked starts goroutines for the waiting guesses, up to the limit.
func (f *Fetcher) staffLocked(q *guessQueue) {
	for q.running < q.limit && len(q.waiting) > 0 {
		first := q.pop()
		q.running++
		_ = f.group.Go(f.ctx, "guess", func() error { // A group without a limit never rejects a goroutine.
			for guess := first; guess != nil; {
				began := f.h.Now()
				fetched := guess()
				guess = f.nextGuess(q, fetched, f.h.Now().Sub(began))
			}
			return nil
		})
	}
}

func (q *guessQueue) pop() Guess {
	guess := q.waiting[0]
	q.waiting[0] = nil
	q.waiting = q.waiting[1:]
	return guess
}

// nextGuess adjusts the limit to the outcome of a guess. It returns the next one, or nil if the
// calling goroutine must end.
func (f *Fetcher) nextGuess(q *guessQueue, fetched bool, latency time.Duration) Guess {
	f.mu.Lock()
	defer f.mu.Unlock()

	switch {
	case !fetched:
	case q.fastest == 0 || max(latency, minLatency) < q.fastest:
		q.fastest = max(latency, minLatency)
	case latency <= latencyFactor*q.fastest+latencyMargin:
		q.limit = min(q.limit+1, maxGuesses)
	default:
		q.limit = max(q.limit-1, minGuesses)
	}

	if q.running > q.limit || len(q.waiting) == 0 {
		q.running--
		return nil
	}

	next := q.pop()
	f.staffLocked(q)
	return next
}
