package local

import (
	"fmt"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// isSillyRenamed reports whether name, which st describes, is the name that a Linux NFS client
// gives to a file that is removed while it is open: ".nfs", the inode number and a counter. A copy
// of such a file has another inode number, and is an ordinary file.
func isSillyRenamed(name string, st *unix.Stat_t) bool {
	const nameBytes = len(".nfs") + 16 + 8
	return len(name) == nameBytes && !isDir(st) && strings.HasPrefix(name, fmt.Sprintf(".nfs%016x", st.Ino))
}

// nfsOptions are the options of an NFS mount, as the mount table has them.
type nfsOptions []string

func (o nfsOptions) hasAny(options ...string) bool {
	return slices.ContainsFunc(o, func(option string) bool { return slices.Contains(options, option) })
}

// hasLocalLocks reports whether flock(2) excludes only the processes of this machine.
func (o nfsOptions) hasLocalLocks() bool {
	return o.hasAny("nolock", "local_lock=all", "local_lock=flock")
}

// warnings describes the options whose effects the driver cannot make up for.
func (o nfsOptions) warnings() (all []string) {
	if o.hasAny("soft", "softerr") {
		all = append(all, "the NFS share is mounted soft, so a change that has timed out can still take effect: "+
			"mount it with hard")
	}
	if o.hasAny("vers=3") && !o.hasAny("lookupcache=none", "lookupcache=pos") {
		all = append(all, "this NFSv3 client can miss a new file until its directory changes again: "+
			"mount the share with lookupcache=none, or with vers=4")
	}
	return all
}

// Advice implements ufs.Adviser. It checks the options with which this machine has mounted an NFS
// share.
func (s *Store) Advice() []string {
	root, err := s.openRoot("check the mount options")
	if err != nil {
		return nil // Every operation reports that.
	}
	defer root.close()

	return root.nfsOptions().warnings()
}
