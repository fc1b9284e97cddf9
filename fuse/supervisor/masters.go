package supervisor

import (
	"encoding/json"
	"io"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// The masters may be replaced while a mount runs. So its daemons keep their addresses in a file in
// memory, which lasts as long as the supervisor, even if the mount is recreated.
const (
	mastersVariable = "_FOREBAY_SUPERVISOR_MASTERS" // the file's descriptor
	maxMastersBytes = 64 << 10
)

// passMasters adds the file of the masters to those that cmd inherits.
func (s *Supervisor) passMasters(cmd *exec.Cmd) error {
	if s.masters == nil {
		fd, err := unix.MemfdCreate("forebay-masters", unix.MFD_CLOEXEC)
		if err != nil {
			return os.NewSyscallError("memfd_create", err)
		}
		s.masters = os.NewFile(uintptr(fd), "masters")
	}

	cmd.Env = append(cmd.Environ(), mastersVariable+"="+strconv.Itoa(firstFD+len(cmd.ExtraFiles)))
	cmd.ExtraFiles = append(cmd.ExtraFiles, s.masters)
	return nil
}

// inheritMasters returns the file of the masters, or nil.
func inheritMasters(environ []string) *os.File {
	for _, entry := range environ {
		text, found := strings.CutPrefix(entry, mastersVariable+"=")
		if fd, err := strconv.Atoi(text); found && err == nil {
			unix.CloseOnExec(fd)
			return os.NewFile(uintptr(fd), "masters")
		}
	}
	return nil
}

// Masters returns the addresses that a daemon of this mount has last saved, if any.
func (l *Link) Masters() (addresses []string) {
	if l != nil && l.masters != nil {
		// The file is empty at first. The decoder ignores the rest of a longer, earlier value.
		_ = json.NewDecoder(io.NewSectionReader(l.masters, 0, maxMastersBytes)).Decode(&addresses)
	}
	return addresses
}

// SaveMasters keeps the masters' addresses for the next daemon.
func (l *Link) SaveMasters(addresses []string) {
	if l != nil && l.masters != nil && !slices.Equal(addresses, l.Masters()) {
		encoded, _ := json.Marshal(addresses) // Strings can always be encoded.
		_, _ = l.masters.WriteAt(encoded, 0)  // The next call tries again.
	}
}
