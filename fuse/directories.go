package fuse

import (
	"context"
	"iter"
	"sync"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// listing is one open directory. It fetches entries page by page as the kernel asks for them, so
// that a directory of any size takes the memory of one page. Entries are numbered from 1, after "."
// and "..".
type listing struct {
	opening
	node   *node
	caller fuse.Caller
	c      *client.Client

	mu   sync.Mutex
	next func() (*dfs.FileStatus, error, bool)
	stop func()
	seen uint64          // entries that were taken from next
	held *dfs.FileStatus // the last of them, if it did not fit into the answer

	asked uint64 // the tree's changes when the listing began

	// Of the last answer. A successor goes on from one of them by its name: to count from the
	// beginning would pass over as many entries as the program has removed.
	began, reached bookmark
}

// bookmark is a place in a listing: after so many entries, of which the last had that name.
type bookmark struct {
	entries uint64
	name    string
}

// The entries that every directory has, and which the cluster does not list.
const dots = 2

// toldOf bounds the entries of one listing that come with attributes. Each is a node here and an
// inode in the kernel until that is short of memory, also for a program that wanted names alone.
// Those behind the bound are looked up by who uses them.
//
// A data set has more, since only files with nodes are read ahead of programs (push.go).
func toldOf(p Profile) uint64 {
	if p == Dataset {
		return 1 << 18
	}
	return 1 << 15
}

// OpenDir opens a directory.
//
// An error of the directory's comes with the first entries. With the profile Dataset the kernel
// keeps the listing, also for the next opening, since epochs of a training job list the same
// directories again and again.
func (f *fileSystem) OpenDir(_ <-chan struct{}, input *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	n := f.tree.get(input.NodeId)
	if n == nil {
		return fuse.ENOENT
	}
	f.releaseUntold(&input.InHeader)
	if f.replaced(input.Caller, n) {
		return fuse.Status(syscall.ESTALE)
	}
	out.Fh = f.handles.add(&listing{
		opening: openingOf(&input.InHeader, n), node: n, caller: input.Caller, c: f.as(input.Caller),
	})
	if f.o.Profile == Dataset {
		out.OpenFlags |= fuse.FOPEN_CACHE_DIR | fuse.FOPEN_KEEP_CACHE
	}
	return fuse.OK
}

// replaced tells whether another client has put something else at the name of a directory, which
// the kernel still believes. It is to look again before it hears of files there: their nodes would
// lose their paths with this one, under their writers. The client mostly has the answer by a
// promise.
func (f *fileSystem) replaced(caller fuse.Caller, dir *node) bool {
	if dir == nil || dir.id == rootNode || f.o.Profile == Dataset {
		return false
	}
	path, err := f.tree.path(dir)
	if err != nil {
		return false
	}
	s, err := f.as(caller).Stat(context.Background(), string(path))
	return err == nil && !f.tree.is(dir, s.ID)
}

// ReadDir lists names and types.
func (f *fileSystem) ReadDir(_ <-chan struct{}, input *fuse.ReadIn, out *fuse.DirEntryList) fuse.Status {
	return f.list(input, func(_ *listing, e fuse.DirEntry, _ *dfs.FileStatus) bool { return out.AddDirEntry(e) })
}

// ReadDirPlus lists names with everything that stat would tell. Where the listing is older than
// what this mount did to a name, it tells the name alone, and the kernel looks it up when a program
// wants more. So it does far into a large directory (toldOf).
//
// The kernel counts each entry that comes with attributes as a lookup, and forgets it later as
// such. So tell, which counts too, is only called when the entry found a place in the answer. An
// entry without a node is a name to the kernel and nothing else.
func (f *fileSystem) ReadDirPlus(_ <-chan struct{}, input *fuse.ReadIn, out *fuse.DirEntryList) fuse.Status {
	return f.list(input, func(l *listing, e fuse.DirEntry, s *dfs.FileStatus) bool {
		entry := out.AddDirLookupEntry(e)
		if entry != nil && s != nil && l.seen <= f.o.told {
			f.tell(l.node.id, e.Name, s, l.asked, true, entry)
		}
		return entry != nil
	})
}

// list gives entries to add from the request's offset on, until it refuses one or there are no
// more.
//
// An entry that finds no place in the answer is held for the next request, since the cluster's
// listing cannot be turned back by one.
//
// An entry's Off is where the request after it begins, so that 0 is the beginning of the directory.
func (f *fileSystem) list(input *fuse.ReadIn, add func(*listing, fuse.DirEntry, *dfs.FileStatus) bool) fuse.Status {
	f.handles.mu.Lock()
	l, _ := f.handles.open[input.Fh].(*listing)
	f.handles.mu.Unlock()
	if l == nil {
		return fuse.EBADF
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	at := input.Offset
	for ; at < dots; at++ {
		e := fuse.DirEntry{Name: "..."[:at+1], Mode: syscall.S_IFDIR, Ino: fuse.FUSE_UNKNOWN_INO, Off: at + 1}
		if !add(l, e, nil) {
			return fuse.OK
		}
	}
	if err := l.seek(f, at-dots); err != nil {
		return f.statusOf(err)
	}
	l.began = l.reached
	defer f.handles.note(l)
	for {
		s, err := l.take()
		if s == nil || err != nil {
			return f.statusOf(err)
		}
		if f.hidden(s) {
			continue
		}
		if !add(l, fuse.DirEntry{Name: unspelled(s.Name), Mode: typeOf(s), Ino: uint64(s.ID), Off: l.seen + dots}, s) {
			l.held = s
			return fuse.OK
		}
		l.reached = bookmark{l.seen, s.Name}
	}
}

// seek makes the next entry the one after the first n. Going back begins anew, as rewinddir wants
// it.
//
// The kernel asks by the number of the last entry that it took, and may ask for any again. Listings
// of the cluster go on from a name and not from a number, so that going back costs the way there
// from a bookmark. Programs do that rarely: rewinddir begins at nothing.
func (l *listing) seek(f *fileSystem, n uint64) error {
	at := l.seen
	if l.held != nil {
		at--
	}
	if l.next == nil || n != at {
		l.close()
		path, err := f.tree.path(l.node)
		if err != nil {
			return nil // a removed directory is empty
		}
		if f.replaced(l.caller, l.node) { // the kernel checked the permissions of this one
			return syscall.ESTALE
		}
		l.asked = f.tree.now()
		l.reached = l.before(n)
		l.seen = l.reached.entries
		l.next, l.stop = iter.Pull2(l.c.List(context.Background(), string(path), client.WithStartAfter(l.reached.name)))
	}
	for l.seen < n {
		if s, err := l.take(); s == nil || err != nil {
			return err
		}
	}
	return nil
}

// before is the last place that is known, of those up to n entries.
func (l *listing) before(n uint64) bookmark {
	for _, b := range []bookmark{l.reached, l.began} {
		if b.entries <= n {
			return b
		}
	}
	return bookmark{}
}

// take is the next entry, nil after the last. After an error the listing begins anew: a program
// that tries again must not take what is missing for the end of the directory.
func (l *listing) take() (*dfs.FileStatus, error) {
	if s := l.held; s != nil {
		l.held = nil
		return s, nil
	}
	if l.next == nil {
		return nil, nil
	}
	s, err, ok := l.next()
	if err != nil {
		l.close()
		return nil, err
	}
	if !ok {
		return nil, nil
	}
	l.seen++
	return s, nil
}

// The iterator stands in a coroutine of its own, which would stay for ever if nobody stopped it.
func (l *listing) close() {
	if l.stop != nil {
		l.stop()
	}
	l.next, l.stop, l.held, l.seen = nil, nil, nil, 0
}

// ReleaseDir ends a listing.
func (f *fileSystem) ReleaseDir(input *fuse.ReleaseIn) {
	if l, ok := f.handles.take(input.Fh).(*listing); ok {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.close()
	}
}

// FsyncDir has nothing to do: a name is safe when the call that made it returned.
func (f *fileSystem) FsyncDir(<-chan struct{}, *fuse.FsyncIn) fuse.Status { return fuse.OK }
