package kernel

import (
	"maps"
	"slices"

	"github.com/hanwen/go-fuse/v2/fuse"
)

// Backing is a local file that the kernel reads and maps in place of a FUSE file.
type Backing struct {
	k       *Kernel
	id      int32
	data    []byte
	users   int // open files and mappings
	adopted bool
}

// Register registers a backing file with the given contents. It counts as a worker's cache file,
// which must not be modified, until Adopt is called.
func (k *Kernel) Register(data []byte) *Backing {
	k.backingIDs++
	b := &Backing{k: k, id: k.backingIDs, data: data}
	k.backings[b.id] = b
	return b
}

// Backings returns the registered backing files, ordered by ID.
func (k *Kernel) Backings() (all []*Backing) {
	for _, id := range slices.Sorted(maps.Keys(k.backings)) {
		all = append(all, k.backings[id])
	}
	return all
}

// ID returns the value for fuse.OpenOut.BackingID.
func (b *Backing) ID() int32 { return b.id }

// InUse reports whether a process has the file open or mapped.
func (b *Backing) InUse() bool { return b.users > 0 }

// Adopt permits modifications.
func (b *Backing) Adopt() { b.adopted = true }

// Release unregisters the ID. Open files and mappings keep working.
func (b *Backing) Release() { delete(b.k.backings, b.id) }

// WriteAt implements io.WriterAt.
func (b *Backing) WriteAt(p []byte, offset int64) (int, error) {
	b.resize(max(len(b.data), int(offset)+len(p)))
	return copy(b.data[offset:], p), nil
}

// Truncate sets the file's length.
func (b *Backing) Truncate(length int64) error {
	b.resize(int(length))
	return nil
}

// resize precedes every modification.
func (b *Backing) resize(length int) {
	if !b.adopted {
		b.k.Violated("backing file %d is modified while it is still a worker's cache file", b.id)
	}
	b.data = append(b.data[:min(length, len(b.data))], make([]byte, max(0, length-len(b.data)))...)
}

func (b *Backing) read(offset int64, count int) []byte {
	rest := b.data[min(int(offset), len(b.data)):]
	return slices.Clone(rest[:min(count, len(rest))])
}

// startIO counts a new file as a user of its inode's page cache or backing file. If the kernel
// would refuse that, it returns the reason (fuse_file_io_open).
func (f *File) startIO(backingID int32) (problem string) {
	n := f.n
	if !f.has(fuse.FOPEN_PASSTHROUGH) {
		if n.backing != nil {
			return "it lacks passthrough, which other opens use"
		}
		if !f.has(fuse.FOPEN_DIRECT_IO) {
			n.cachedOpens++
		}
		return ""
	}

	b := n.k.backings[backingID]
	switch {
	case b == nil:
		return "its backing file is not registered"
	case f.has(fuse.FOPEN_KEEP_CACHE):
		return "it combines passthrough with FOPEN_KEEP_CACHE"
	case n.cachedOpens > 0:
		return "it uses passthrough, while other opens use the page cache"
	case n.backing != nil && n.backing != b:
		return "other opens use another backing file"
	}

	n.backing = b
	n.passthroughOpens++
	b.users++
	return ""
}

// endIO undoes startIO.
func (f *File) endIO() {
	n := f.n
	switch {
	case f.has(fuse.FOPEN_PASSTHROUGH):
		n.backing.users--
		n.passthroughOpens--
		if n.passthroughOpens == 0 {
			n.backing = nil
		}
	case !f.has(fuse.FOPEN_DIRECT_IO):
		n.cachedOpens--
	}
}
