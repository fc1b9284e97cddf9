package namespace

import (
	"strings"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
)

// recordReader reads a record from the applied state or the overlay.
type recordReader func(inodestore.Table, []byte) ([]byte, error)

// inodeByID finds an inode through its location record or its open write. It returns nil if it has
// neither.
func inodeByID(t tree, record recordReader, id dfs.InodeID) (*inodestore.Inode, error) {
	value, err := record(inodestore.TableLocation, idKey(uint64(id)))
	if err != nil {
		return nil, err
	}
	if value == nil {
		open, found, err := openWriteOf(record, id)
		if err != nil || !found {
			return nil, err
		}
		return open.find(t, id)
	}
	l, err := decodeLocation(value)
	if err != nil {
		return nil, err
	}
	return l.find(t, id)
}

// openWriteOf returns the open write of an inode, if it has one.
func openWriteOf(record recordReader, id dfs.InodeID) (open openWrite, found bool, err error) {
	value, err := record(inodestore.TableOpenWrite, idKey(uint64(id)))
	if err != nil || value == nil {
		return openWrite{}, false, err
	}
	open, err = decodeOpenWrite(value)
	return open, err == nil, err
}

// find returns the inode at l if it has the given ID, and nil otherwise. A location can be stale
// inside a removed directory.
func (l location) find(t tree, id dfs.InodeID) (*inodestore.Inode, error) {
	n, err := t.Child(l.parent, l.name)
	if err != nil || n == nil || n.ID != id {
		return nil, err
	}
	return n, nil
}

// maxTreeDepth bounds the walk to the root. A longer chain would be a cycle.
const maxTreeDepth = dfs.MaxPathBytes

// pathOf returns the path of n by following the location records of its ancestors. It returns
// NotFound if one of them was removed.
func pathOf(t tree, record recordReader, n *inodestore.Inode) (dfs.Path, error) {
	names := []string{}
	for depth := 0; n.ID != dfs.RootID; depth++ {
		if depth > maxTreeDepth {
			panic("namespace: the tree has a cycle")
		}
		names = append(names, n.Name)
		if n.Parent == dfs.RootID {
			break
		}
		up, err := inodeByID(t, record, n.Parent)
		if err != nil {
			return "", err
		}
		if up == nil {
			return "", dfs.Errorf(dfs.NotFound, "find path", "", "inode %d is in a removed directory", n.ID)
		}
		n = up
	}
	var b strings.Builder
	for i := len(names) - 1; i >= 0; i-- {
		b.WriteByte('/')
		b.WriteString(names[i])
	}
	if b.Len() == 0 {
		return dfs.Root, nil
	}
	return dfs.Path(b.String()), nil
}
