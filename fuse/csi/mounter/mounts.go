package mounter

import "slices"

// mountTable maps each mount point of a process to the mounts that are stacked there.
type mountTable map[string][]mountEntry

type mountEntry struct {
	id, parent int
	noExec     bool
	device     string // identifies the FUSE connection; empty if the file system is not Forebay
}

func readMounts() (mountTable, error) { return readMountsOf("/proc/self") }

// device returns the device of the topmost mount at path, or "" if that is not one of Forebay's.
func (t mountTable) device(path string) string {
	for _, e := range t[path] {
		if !slices.ContainsFunc(t[path], func(above mountEntry) bool { return above.parent == e.id }) {
			return e.device
		}
	}
	return ""
}

// isStale reports whether path is mounted, but not from device.
func (t mountTable) isStale(path, device string) bool {
	return len(t[path]) > 0 && t.device(path) != device
}
