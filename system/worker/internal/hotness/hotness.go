// Package hotness finds the files from which a worker serves the most bytes, in constant memory.
// The master adds up the counts of all workers for `forebay top` and the console.
//
// It implements Space-Saving (Metwally, Agrawal and El Abbadi, ICDT 2005): a file without a counter
// replaces the file with the lowest count and inherits that count. Every file that receives more
// than 1/Counters of the bytes has a counter, and a count minus its inherited part never exceeds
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
	MaxReported = 8 // maximum number of files returned by Take
	MinBytes    = 5 // minimum bytes of a file returned by Take
)

// Sketch counts bytes since the last call of Take. The zero value is ready to use. It is safe for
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

// Add counts n bytes. The caller must not modify file afterwards.
func (s *Sketch) Add(file *proto.FileRef, n int64) {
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

// Take returns the busiest files in descending order, and resets the sketch. The count
// for each file is a lower bound on its number of bytes.
func (s *Sketch) Take() []*proto.Traffic_File {
	s.mu.Lock()
	counts := s.counts
	s.counts = nil
	s.mu.Unlock()

	var out []*proto.Traffic_File
	for _, c := range counts {
		if n := c.count - c.inherited; n >= MinBytes {
			out = append(out,
				&proto.Traffic_File{Inode: c.file.Inode, MountId: c.file.MountId, UfsPath: c.file.UfsPath, Bytes: n})
		}
	}

	slices.SortFunc(out, func(a, b *proto.Traffic_File) int {
		return cmp.Or(cmp.Compare(b.Bytes, a.Bytes), cmp.Compare(a.Inode, b.Inode))
	})
	return out[:min(len(out), MaxReported)]
}
