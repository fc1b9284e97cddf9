package oracle

// Name checks that lookups of one name are linearizable. A single writer takes the name through
// numbered versions: it creates the file, changes it, and removes it, again and again. The file
// shows its version. The zero value is a name that does not exist.
type Name struct {
	started int // the last version whose mutation has begun
	visible int // the last version that has been acknowledged, or that a finished lookup has shown
	writing bool
}

// NameStates is the number of versions after which a Name is absent again.
const NameStates = 3

// BeginWrite returns the next version. It returns false if the outcome of the last write is
// unknown, because that may still take effect.
func (n *Name) BeginWrite() (version int, ok bool) {
	if n.writing {
		return 0, false
	}
	n.started++
	n.writing = true
	return n.started, true
}

// Acknowledge records that the last write has succeeded.
func (n *Name) Acknowledge() { n.visible, n.writing = n.started, false }

// BeginRead returns the oldest version that a lookup which starts now may show.
func (n *Name) BeginRead() int { return n.visible }

// CheckRead reports whether a lookup may show a version, which is 0 if the name was absent. oldest
// is the result of BeginRead.
func (n *Name) CheckRead(oldest, version int) bool {
	if version == 0 {
		version = (oldest + NameStates - 1) / NameStates * NameStates // the first absent one
	}
	if version < oldest || version > n.started {
		return false
	}

	n.visible = max(n.visible, version)
	return true
}
