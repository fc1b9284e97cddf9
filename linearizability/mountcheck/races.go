package mountcheck

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

const roundsPerRace = 200

// contest is a test in which both mounts try to get something that only one may have.
type contest struct {
	// try returns errLost if the other mount has won. If it returns a file, the win lasts until
	// that is closed.
	try      func(s *side, name string) (File, error)
	action   string
	expected string
	newNames bool // each round uses another file
}

var errLost = errors.New("the other mount has won")

var (
	exclusiveContest = contest{
		try: createExclusively, newNames: true,
		action: "created it with O_EXCL, wrote and closed it, without an error", expected: "EEXIST for one of the two",
	}
	lockFileContest = contest{
		try: createLockFile, newNames: true,
		action: "created it with O_EXCL and closed it, without an error", expected: "EEXIST for one of the two",
	}
	mkdirContest = contest{
		try: createLockDir, newNames: true,
		action: "created it with mkdir", expected: "EEXIST for one of the two",
	}
	flockContest = contest{
		try:    lockWith(File.Flock),
		action: "got an exclusive lock with flock, and kept it", expected: "EAGAIN for one of the two",
	}
	fcntlContest = contest{
		try:    lockWith(File.Fcntl),
		action: "got a write lock with fcntl, and kept it", expected: "EAGAIN for one of the two",
	}
)

// createExclusively wins only if close succeeds too, because some systems report a conflict there.
// A's content is the beginning of B's, so that a system which merges the two does not pass.
func createExclusively(s *side, name string) (File, error) {
	return nil, lostIfExists(s.writeFile(name, flagsExclusive, growing(name, 1+s.index)))
}

func createLockFile(s *side, name string) (File, error) {
	f, err := s.open(name, flagsExclusive)
	if err == nil {
		err = f.Close()
	}
	return nil, lostIfExists(err)
}

func createLockDir(s *side, name string) (File, error) {
	if _, isBucket := s.mount.(Bucket); isBucket {
		return nil, notInBucket("mkdir")
	}
	return nil, lostIfExists(s.mkdir(name))
}

func lostIfExists(err error) error {
	if errors.Is(err, fs.ErrExist) {
		return errLost
	}
	return err
}

func lockWith(lock func(File) error) func(*side, string) (File, error) {
	return func(s *side, name string) (File, error) {
		f, err := s.open(name, os.O_RDWR)
		if err != nil {
			return nil, err
		}

		err = lock(f)
		if errors.Is(err, unix.EAGAIN) {
			err = errLost
		}
		return f, err
	}
}

func (c contest) parts(r *run, dir string) []part {
	file := dir + "/file"
	return []part{{file, growing(file, 1), func(ctx context.Context, _ Event) *tally {
		t := newTally(r)
		for round := range r.rounds(ctx, roundsPerRace, t.needsMore) {
			name := file
			if c.newNames {
				name = fmt.Sprintf("%s.%d", file, round)
			}
			if stop := c.play(r, t, name, round); stop {
				break
			}
		}
		return t
	}}}
}

// attempt is one mount's operation in a round of a race.
type attempt struct {
	event Event
	file  File
	err   error
}

// race calls do for both mounts. In three of four rounds the calls overlap. In the others, one
// follows the other, which shows whether a mount decides from its cache.
func (r *run) race(round int, do func(s *side) attempt) (attempts [2]attempt) {
	first := round / 4 % 2
	var wg sync.WaitGroup
	for _, s := range []*side{r.sides[first], r.sides[1-first]} {
		wg.Go(func() { attempts[s.index] = do(s) })
		if round%4 == 0 {
			wg.Wait()
		}
	}

	wg.Wait()
	return attempts
}

// play plays one round, and reports whether the test must stop.
func (c contest) play(r *run, t *tally, name string, round int) (stop bool) {
	for _, s := range r.sides {
		_, _ = s.size(name) // This only fills the caches.
	}

	attempts := r.race(round, func(s *side) attempt {
		start := time.Now()
		f, err := c.try(s, name)
		return attempt{r.event(s, start, "%s", c.action), f, err}
	})

	var wins []Event
	for i, a := range attempts {
		switch {
		case a.err == nil:
			wins = append(wins, a.event)
		case !errors.Is(a.err, errLost) && t.fail(r.sides[i], a.err):
			stop = true
		}

		if a.file != nil {
			_ = a.file.Close() // If the lock stays, later rounds have no winner and do not count.
		}
	}

	if len(wins) == 2 {
		t.add(TwoWinners, newWitness(name, c.expected, wins...))
	}
	if len(wins) > 0 && !stop {
		t.countChecked()
	}
	return stop
}

// appended is a line whose append has succeeded.
type appended struct {
	number int
	event  Event
}

// sharedAppend is the test in which both mounts append lines to one file.
type sharedAppend struct {
	*run
	file  string
	tally *tally
	lines []appended
}

func sharedAppendParts(r *run, dir string) []part {
	a := &sharedAppend{run: r, file: dir + "/file", tally: newTally(r)}
	return []part{{a.file, growing(a.file, 1), func(ctx context.Context, _ Event) *tally {
		a.appendLines(ctx)
		if a.tally.unsupported == "" && !a.tally.stoppedEarly {
			a.verify(ctx)
		}
		return a.tally
	}}}
}

func (a *sharedAppend) appendLines(ctx context.Context) {
	var succeeded [2]bool
	for round := range a.rounds(ctx, roundsPerRace, a.tally.needsMore) {
		attempts := a.race(round, func(s *side) attempt {
			start := time.Now()
			number := 2*round + s.index
			err := s.writeFile(a.file, flagsAppend, line(a.file, number, 0))
			return attempt{event: a.event(s, start, "appended line %d (O_APPEND, write, close)", number), err: err}
		})

		for i, attempt := range attempts {
			if attempt.err == nil {
				succeeded[i] = true
				a.lines = append(a.lines, appended{2*round + i, attempt.event})
			} else if a.tally.fail(a.sides[i], attempt.err) {
				return
			}
		}

		if succeeded[0] && succeeded[1] { // The appends of one mount alone test nothing.
			a.tally.countChecked()
		}
	}
}

// verify waits until both mounts show all lines. A line that neither shows by then is lost.
func (a *sharedAppend) verify(ctx context.Context) {
	var contents [2][]byte
	var reads [2]*Event // the last that succeeded
	lacks := func(i int, l appended) bool { return !bytes.Contains(contents[i], line(a.file, l.number, 0)) }

	var lastErr [2]error
	a.poll(ctx, func() bool {
		for i, s := range a.sides {
			start := time.Now()
			data, err := s.readFile(a.file)
			lastErr[i] = err
			if err != nil {
				a.tally.countError(s, err)
				continue
			}

			contents[i] = data
			reads[i] = new(a.event(s, start, "opened and read it: %d lines, but not that one", len(data)/lineBytes))
		}

		incomplete := slices.ContainsFunc(a.lines, func(l appended) bool { return lacks(0, l) || lacks(1, l) })
		return !incomplete || a.tally.stoppedEarly
	})

	for _, l := range a.lines {
		if !lacks(0, l) && !lacks(1, l) {
			continue
		}

		for i, err := range lastErr {
			if err != nil {
				a.tally.giveUp(a.sides[i], err)
				return
			}
		}

		expected := fmt.Sprintf("line %d among %d or more", l.number, 1+len(a.lines))
		if lacks(0, l) && lacks(1, l) {
			a.tally.add(LostWrite, newWitness(a.file, expected, l.event, *reads[0], *reads[1]))
			continue
		}

		stale := reads[0]
		if lacks(1, l) {
			stale = reads[1]
		}
		a.tally.add(StaleRead, newWitness(a.file, expected, l.event, *stale))
		a.tally.unseen++
	}
}
