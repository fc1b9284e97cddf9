package floor

import (
	"hash/crc32"
	"os"
	"strings"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
)

// timeout is how long the kernel may cache names and attributes.
const timeout = 24 * time.Hour

type dentry struct {
	parent uint64
	name   string
}

// fileSystem never changes, so it needs no lock.
type fileSystem struct {
	fuse.RawFileSystem

	data  *os.File
	ids   map[dentry]uint64
	nodes []*record // by node ID; nil for a directory
}

func newFileSystem(data *os.File, records []record) *fileSystem {
	fs := &fileSystem{
		RawFileSystem: fuse.NewDefaultRawFileSystem(), data: data,
		ids: map[dentry]uint64{}, nodes: make([]*record, fuse.FUSE_ROOT_ID+1),
	}

	for i := range records {
		id := uint64(fuse.FUSE_ROOT_ID)
		for name := range strings.SplitSeq(records[i].Path, "/") {
			at := dentry{id, name}
			if fs.ids[at] == 0 {
				fs.ids[at] = uint64(len(fs.nodes))
				fs.nodes = append(fs.nodes, nil)
			}
			id = fs.ids[at]
		}
		fs.nodes[id] = &records[i]
	}
	return fs
}

func (fs *fileSystem) attr(id uint64) fuse.Attr {
	if r := fs.nodes[id]; r != nil {
		return fuse.Attr{Ino: id, Mode: fuse.S_IFREG | 0o444, Nlink: 1, Size: uint64(r.Length)}
	}
	return fuse.Attr{Ino: id, Mode: fuse.S_IFDIR | 0o555, Nlink: 1}
}

func (fs *fileSystem) Lookup(_ <-chan struct{}, in *fuse.InHeader, name string, out *fuse.EntryOut) fuse.Status {
	id := fs.ids[dentry{in.NodeId, name}]
	if id == 0 {
		return fuse.ENOENT
	}

	out.NodeId, out.Attr = id, fs.attr(id)
	out.SetEntryTimeout(timeout)
	out.SetAttrTimeout(timeout)
	return fuse.OK
}

func (fs *fileSystem) GetAttr(_ <-chan struct{}, in *fuse.GetAttrIn, out *fuse.AttrOut) fuse.Status {
	out.Attr = fs.attr(in.NodeId)
	out.SetTimeout(timeout)
	return fuse.OK
}

func (*fileSystem) StatFs(<-chan struct{}, *fuse.InHeader, *fuse.StatfsOut) fuse.Status {
	return fuse.OK
}

func (*fileSystem) Open(_ <-chan struct{}, _ *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	out.OpenFlags = fuse.FOPEN_KEEP_CACHE | fuse.FOPEN_NOFLUSH
	return fuse.OK
}

// Read verifies the checksum if one request covers the whole file.
func (fs *fileSystem) Read(_ <-chan struct{}, in *fuse.ReadIn, buffer []byte) (fuse.ReadResult, fuse.Status) {
	r, offset := fs.nodes[in.NodeId], int(in.Offset)
	p := buffer[:max(0, min(int(in.Size), r.Length-offset))]
	if _, err := fs.data.ReadAt(p, r.Offset+int64(offset)); err != nil {
		return nil, fuse.EIO
	}

	if sum := crc32.Checksum(p, castagnoli); len(p) == r.Length && sum != r.CRC {
		return nil, fuse.EIO
	}
	return fuse.ReadResultData(p), fuse.OK
}
