package kernel

import (
	"encoding/binary"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"
)

// maxListingBytes bounds the buffer of a READDIR. Linux uses a page, but these buffers are smaller,
// so that a small directory needs several requests.
const maxListingBytes = 1024

// Directory is an open directory. One goroutine at a time may use it.
type Directory struct {
	// Offset is the position of the next read. Setting it to an entry's Off is seekdir(3).
	Offset uint64

	n      *inode
	pid    uint32
	handle uint64
}

// OpenDirectory is open(2) with O_DIRECTORY.
func (k *Kernel) OpenDirectory(path string) (d *Directory, err error) {
	err = k.at(path, func(n *inode, pid uint32) error {
		if !n.isDir() {
			return syscall.ENOTDIR
		}

		var out fuse.OpenOut
		err := k.call("OPENDIR", n.id, pid, func(fs fuse.RawFileSystem, h fuse.InHeader) fuse.Status {
			return fs.OpenDir(nil, &fuse.OpenIn{InHeader: h}, &out)
		})
		if err == nil {
			n.refs++
			d = &Directory{n: n, pid: pid, handle: out.Fh}
		}
		return err
	})
	return d, err
}

// Read is getdents(2) with room for limit entries. It returns none at the end. It sends READDIR or
// READDIRPLUS at random, and discards the entries of the reply that do not fit
// (fuse_readdir_uncached).
func (d *Directory) Read(limit int) (entries []fuse.DirEntry, err error) {
	k := d.n.k
	defer d.n.acquireAs(shared)()

	plus := k.machine.Rand().IntN(2) == 0
	request, handle := "READDIR", fuse.RawFileSystem.ReadDir
	if plus {
		request, handle = "READDIRPLUS", fuse.RawFileSystem.ReadDirPlus
	}

	var reply *fuse.DirEntryList
	size := maxListingBytes >> k.machine.Rand().IntN(3)
	version := k.attrVersion
	err = k.call(request, d.n.id, d.pid, func(fs fuse.RawFileSystem, h fuse.InHeader) fuse.Status {
		reply = fuse.NewDirEntryList(make([]byte, size), d.Offset)
		return handle(fs, nil, &fuse.ReadIn{InHeader: h, Fh: d.handle, Offset: d.Offset, Size: uint32(size)}, reply)
	})
	if err != nil {
		return nil, err
	}

	for rest := reply.Bytes(); len(rest) > 0; {
		var out fuse.EntryOut
		if plus {
			length, _ := binary.Decode(rest, binary.NativeEndian, &out) // It has a fixed size.
			rest = rest[length:]
		}

		var e fuse.DirEntry
		e, rest = decodeEntry(rest)
		if out.NodeId != 0 { // fuse_direntplus_link
			d.n.enter(e.Name, &out, version).put()
		}
		if len(entries) < limit {
			entries = append(entries, e)
			d.Offset = e.Off
		}
	}
	return entries, nil
}

// decodeEntry decodes a fuse_dirent.
func decodeEntry(data []byte) (e fuse.DirEntry, rest []byte) {
	const headerBytes, alignment, typeShift = 24, 8, 12
	order := binary.NativeEndian
	end := headerBytes + int(order.Uint32(data[16:]))
	e = fuse.DirEntry{
		Ino: order.Uint64(data), Off: order.Uint64(data[8:]), Mode: order.Uint32(data[20:]) << typeShift,
		Name: string(data[headerBytes:end]),
	}
	return e, data[(end+alignment-1)&^(alignment-1):]
}

// Close sends RELEASEDIR, and waits for the reply.
func (d *Directory) Close() {
	defer d.n.put()
	_ = d.n.k.call("RELEASEDIR", d.n.id, 0, func(fs fuse.RawFileSystem, h fuse.InHeader) fuse.Status {
		fs.ReleaseDir(&fuse.ReleaseIn{InHeader: h, Fh: d.handle})
		return fuse.OK
	})
}
