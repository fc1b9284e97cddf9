package kernel

import (
	"slices"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"
)

// Mapping is a shared mapping of a whole file. It may outlive the descriptor. An access never
// refreshes the attributes, and fails with EFAULT where a process would get SIGBUS.
type Mapping struct {
	file    *File    // nil with passthrough, where the mapping refers only to the backing file
	backing *Backing // nil without passthrough
}

// Map is mmap(2) with MAP_SHARED. The mapping is writable if the file was opened with O_RDWR.
func (f *File) Map() *Mapping {
	if f.has(fuse.FOPEN_PASSTHROUGH) {
		f.n.backing.users++
		return &Mapping{backing: f.n.backing}
	}

	f.refs++
	if f.flags&syscall.O_ACCMODE == syscall.O_RDWR {
		f.n.mapped = append(f.n.mapped, f)
	}
	return &Mapping{file: f}
}

// Load returns count bytes at offset. The part of the last page beyond the file's end is readable.
func (m *Mapping) Load(offset int64, count int) ([]byte, error) {
	data := make([]byte, count)
	for done := 0; done < count; {
		at := offset + int64(done)
		part := data[done:min(count, done+int(PageBytes-at%PageBytes))]
		p, err := m.fault(at / PageBytes)
		if err != nil {
			return nil, err
		}

		if m.backing != nil {
			copy(part, m.backing.read(at, len(part)))
		} else {
			copy(part, p.data[at%PageBytes:])
		}
		done += len(part)
	}
	return data, nil
}

// Store writes data at offset. The range must lie within the file and within one page.
func (m *Mapping) Store(offset int64, data []byte) error {
	p, err := m.fault(offset / PageBytes)
	if err != nil {
		return err
	}
	if m.backing != nil {
		_, err := m.backing.WriteAt(data, offset)
		return err
	}

	copy(p.data[offset%PageBytes:], data)
	p.dirty = true
	return nil
}

// fault returns a page of the page cache, or nil with passthrough (filemap_fault).
func (m *Mapping) fault(index int64) (*page, error) {
	if m.backing != nil {
		if index*PageBytes >= int64(len(m.backing.data)) {
			return nil, syscall.EFAULT
		}
		return nil, nil
	}

	n := m.file.n
	if index*PageBytes >= n.size {
		return nil, syscall.EFAULT
	}

	p, err := n.page(m.file, index)
	if err != nil || index*PageBytes >= n.size {
		return nil, syscall.EFAULT
	}
	return p, nil
}

// Unmap is munmap(2). It writes back the dirty pages (fuse_vma_close).
func (m *Mapping) Unmap() {
	if m.backing != nil {
		m.backing.users--
		return
	}

	n := m.file.n
	n.writeBackAll()
	if i := slices.Index(n.mapped, m.file); i >= 0 {
		n.mapped = slices.Delete(n.mapped, i, i+1)
	}
	m.file.put()
}
