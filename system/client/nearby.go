package client

import (
	"context"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// This file is for clients that keep statuses and read small files by the thousand. Where one lies on this machine is asked together with those whose
// statuses came behind its own, in the same directory. The answers are kept with the statuses, and go with them or with their use.
const (
	manyReads  = 100              // in a second. Below it nothing is asked ahead: a worker evicts later what it is asked for
	notHereFor = 10 * time.Second // for so long a file that was not found is not asked for again
)

// lot is one question for where files lie. Each of them has it until it is read.
type lot struct {
	asked time.Time
	told  host.Event
}

// ReadNearby reads all of a small file into p, if it fits and a worker holds it on this machine. It is false, whatever the reason, when the bytes have
// to come by Open: always so for who reads few files, or keeps no statuses. There are no parts, since nothing would keep the version for the next one.
// checks is as of WithChecks, or nil.
func (c *Client) ReadNearby(ctx context.Context, file *dfs.FileStatus, p []byte, checks *Checks) bool {
	s := c.core.statuses
	if !mayLieHere(file) || int64(len(p)) < file.Length || c.core.stats.bytesLocal.Load() == 0 {
		return false
	}
	k, l, places, files := s.lotOf(file)
	if l == nil {
		return false
	}
	if files != nil {
		s.place(places, c.localFiles(ctx, files, true, mayLieHere))
		l.told.Set()
	}
	if l.told.Wait(ctx) != nil {
		return false
	}
	here := s.takePlace(k)
	if here == nil || here.version != file.File() {
		return false
	}
	if _, err := here.read(p, 0, checks); err != nil {
		return false
	}
	c.NoteAccess(file)
	return true
}

// takePlace tells where a file lies, once: by the next question the worker hears that it is still worth its room.
func (s *statuses) takePlace(k *known) *LocalFile {
	s.mu.Lock()
	defer s.mu.Unlock()
	here := k.here
	if here != nil {
		k.here, k.lot = nil, nil
	}
	return here
}

// lotOf is the question that tells where a file lies; nil: there is none. With files it is a new one, and the caller's to ask.
func (s *statuses) lotOf(file *dfs.FileStatus) (k *known, l *lot, places []*known, files []*dfs.FileStatus) {
	now := s.c.h.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.reads++; s.reads >= manyReads {
		s.hurried, s.reads, s.counted = now.Sub(s.counted) < time.Second, 0, now
	}
	if k = s.known[file.Path]; k == nil {
		return nil, nil, nil, nil
	}
	if k.placed(now) {
		return k, k.lot, nil, nil
	}
	if !s.hurried || now.Sub(s.counted) > time.Second {
		return nil, nil, nil, nil
	}
	l = &lot{asked: now, told: s.c.h.NewEvent()}
	k.lot, places, files = l, append(places, k), append(files, file)
	for _, next := range s.drawn[k.at+1 : min(k.at+MaxLocalFiles, len(s.drawn))] {
		if status := next.views[len(next.views)-1].status; !next.placed(now) && mayLieHere(status) && next.path.Parent() == k.path.Parent() {
			next.lot, places, files = l, append(places, next), append(files, status)
		}
	}
	return k, l, places, files
}

// placed tells whether there is no need to ask where the file lies.
func (k *known) placed(now time.Time) bool {
	return k.lot != nil && (k.here != nil || now.Sub(k.lot.asked) < notHereFor)
}

func (s *statuses) place(places []*known, found []*LocalFile) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, k := range places {
		k.here = found[i]
	}
}
