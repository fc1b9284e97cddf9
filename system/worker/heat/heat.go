// Package heat finds the files that a worker is asked for most, in little memory however many there are. It knows counts alone: what
// they mean is for the master to say, which adds up those of all workers.
//
// It is the stream summary of Space-Saving (Metwally, Agrawal and El Abbadi, ICDT 2005): a file that has no counter takes the place of the
// one with the lowest, and goes on from its count.
//
//	INV-1  A file that is in more than one read of each Counters has a counter.
//	INV-2  A count without what was taken over is never more than the file's reads.
package heat

import (
	"cmp"
	"slices"
	"sync"

	"github.com/forebay/forebay/system/proto"
)

// Bounds of a sketch and of what it tells.
const (
	Counters = 64
	Told     = 16 // files, at most
	MinReads = 5  // of a file that is told
)

// Sketch counts reads since it was last asked. The zero one is ready; it is safe for concurrent use.
type Sketch struct {
	mu     sync.Mutex
	counts []counter
}

type counter struct {
	file  *proto.FileRef
	count int64
	over  int64 // of count, what was taken over from other files
}

// Add counts one read. file must not change any more.
func (s *Sketch) Add(file *proto.FileRef) {
	s.mu.Lock()
	defer s.mu.Unlock()
	least := 0
	for i := range s.counts {
		c := &s.counts[i]
		if c.file.Inode == file.Inode {
			c.count++
			return
		}
		if c.count < s.counts[least].count {
			least = i
		}
	}
	if len(s.counts) < Counters {
		s.counts = append(s.counts, counter{file: file, count: 1})
		return
	}
	c := &s.counts[least]
	*c = counter{file: file, count: c.count + 1, over: c.count}
}

// Take tells the files that were surely read most, the first one most, and begins anew.
//
// What is taken and does not reach the master is lost: heat is a hint, and the next interval has its own.
func (s *Sketch) Take() []*proto.FileReads {
	s.mu.Lock()
	counts := s.counts
	s.counts = nil
	s.mu.Unlock()
	var out []*proto.FileReads
	for _, c := range counts {
		if n := c.count - c.over; n >= MinReads {
			out = append(out, &proto.FileReads{Inode: c.file.Inode, MountId: c.file.MountId, UfsPath: c.file.UfsPath, Reads: n})
		}
	}
	slices.SortFunc(out, func(a, b *proto.FileReads) int {
		return cmp.Or(cmp.Compare(b.Reads, a.Reads), cmp.Compare(a.Inode, b.Inode))
	})
	return out[:min(len(out), Told)]
}
