// Package hotness finds the files that a worker serves most often, in constant memory. The master
// adds up the counts of all workers and decides on replication.
//
// It implements Space-Saving (Metwally, Agrawal and El Abbadi, ICDT 2005): a file without a counter
// replaces the file with the lowest count and inherits that count. Every file that receives more
// than 1/Counters of the reads has a counter, and a count minus its inherited part never exceeds
// the file's true count.
package hotness

import (
	"cmp"
	"slices"
	"sync"

	"github.com/forebay/forebay/system/proto"
)

// Limits of a Sketch.
const (
	Counters    = 64
	MaxReported = 16 // maximum number of files returned by Take
	MinReads    = 5  // minimum reads of a file returned by Take
)

// Sketch counts reads since the last call of Take. The zero value is ready to use. It is safe for
// concurrent use.
type Sketch struct {
	mu     sync.Mutex
	counts []counter
}

type counter struct {
	file      *proto.FileRef
	count     int64
	inherited int64 // part of count inherited from replaced files
}

// Add counts one read. The caller must not modify file afterwards.
func (s *Sketch) Add(file *proto.FileRef) { s.AddN(file, 1) }

// AddN is like Add for n reads.
func (s *Sketch) AddN(file *proto.FileRef, n int64) {
	s.mu.Lock()
	defer s.mu.Unlock()

	lowest := 0
	for i := range s.counts {
		c := &s.counts[i]
		if c.file.Inode == file.Inode {
			c.count += n
			return
		}
		if c.count < s.counts[lowest].count {
			lowest = i
		}
	}

	if len(s.counts) < Counters {
		s.counts = append(s.counts, counter{file: file, count: n})
		return
	}

	c := &s.counts[lowest]
	*c = counter{file: file, count: c.count + n, inherited: c.count}
}

// Take returns the most frequently read files in descending order, and resets the sketch. The count
// for each file is a lower bound on its number of reads.
func (s *Sketch) Take() []*proto.FileReads {
	s.mu.Lock()
	counts := s.counts
	s.counts = nil
	s.mu.Unlock()

	var out []*proto.FileReads
	for _, c := range counts {
		if n := c.count - c.inherited; n >= MinReads {
			out = append(out,
				&proto.FileReads{Inode: c.file.Inode, MountId: c.file.MountId, UfsPath: c.file.UfsPath, Reads: n})
		}
	}

	slices.SortFunc(out, func(a, b *proto.FileReads) int {
		return cmp.Or(cmp.Compare(b.Reads, a.Reads), cmp.Compare(a.Inode, b.Inode))
	})
	return out[:min(len(out), MaxReported)]
}
