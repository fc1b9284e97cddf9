package supervisor

import (
	"encoding/binary"
	"errors"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/dfs"
)

// Link is a daemon's connection to its supervisor. The methods of a nil Link do nothing.
type Link struct {
	// Memory is shared with the supervisor and holds the recovery state.
	Memory []byte
	// Device is the kernel connection of the previous daemon, or nil for a new mount.
	Device *os.File
	// BackingFiles are the previous daemon's passthrough backing files, by ID.
	BackingFiles map[int32]*os.File
	// OnFailure, if set, is called when a message to the supervisor cannot be sent. The descriptors
	// that the supervisor holds then no longer match the recovery state.
	OnFailure func()

	socket  *os.File
	masters *os.File // see mastersVariable
}

// Inherit returns the link described by the environment, or nil if the process has no supervisor.
// It must be called at most once.
func Inherit(environ []string) (*Link, error) {
	for _, entry := range environ {
		if keys, ok := strings.CutPrefix(entry, keysVariable+"="); ok {
			l, err := inherit(strings.Fields(keys))
			if err != nil {
				return nil, dfs.Errorf(dfs.Unavailable, "mount", "",
					"inherit the supervisor's files: %v: use --restart=false to run without a supervisor", err)
			}
			l.masters = inheritMasters(environ)
			return l, nil
		}
	}
	return nil, nil
}

func inherit(keys []string) (l *Link, err error) {
	fd := firstFD - 1
	next := func() *os.File {
		fd++
		unix.CloseOnExec(fd)
		return os.NewFile(uintptr(fd), "inherited")
	}

	l = &Link{socket: next(), BackingFiles: make(map[int32]*os.File)}
	memory := next()
	defer memory.Close()

	for _, text := range keys {
		key, err := strconv.ParseInt(text, 10, 32)
		if err != nil {
			return nil, err
		}
		l.BackingFiles[int32(key)] = next()
	}

	l.Device = l.BackingFiles[deviceKey]
	delete(l.BackingFiles, deviceKey)
	l.Memory, err = unix.Mmap(int(memory.Fd()), 0, memoryBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	return l, err
}

// Resuming reports whether this daemon is taking over the mount of a crashed one. If so,
// applications are blocked until it starts serving.
func (l *Link) Resuming() bool { return l != nil && l.Device != nil }

// HoldDevice passes the kernel connection to the supervisor.
func (l *Link) HoldDevice(device *os.File) error { return l.HoldBackingFile(deviceKey, device) }

// DropDevice makes the supervisor close the kernel connection, so the next daemon mounts afresh.
func (l *Link) DropDevice() { l.DropBackingFile(deviceKey) }

// DisableRestart tells the supervisor to exit with the daemon's exit code instead of restarting it.
func (l *Link) DisableRestart() { _ = l.send(noRestartKey, nil) }

// ReportStartFailure tells the supervisor that the daemon could not mount, so a stale mount at its
// mount point is an earlier one.
func (l *Link) ReportStartFailure() { _ = l.send(startFailedKey, nil) }

// HoldBackingFile passes a backing file to the supervisor. The descriptor survives a crash as soon
// as this returns.
func (l *Link) HoldBackingFile(id int32, file *os.File) error {
	return l.send(id, unix.UnixRights(int(file.Fd())))
}

// DropBackingFile makes the supervisor close a backing file.
func (l *Link) DropBackingFile(id int32) { _ = l.send(id, nil) }

func (l *Link) send(key int32, control []byte) error {
	if l == nil {
		return nil
	}

	message := binary.NativeEndian.AppendUint32(nil, uint32(key))
	err := error(unix.EINTR)
	for errors.Is(err, unix.EINTR) {
		err = unix.Sendmsg(int(l.socket.Fd()), message, control, nil, unix.MSG_NOSIGNAL)
	}

	if err != nil && l.OnFailure != nil {
		l.OnFailure()
	}
	return err
}
