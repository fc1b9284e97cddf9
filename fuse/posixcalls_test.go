//go:build e2e

package fuse

import (
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/fuse/internal/identity"
	"github.com/forebay/forebay/system/dfs"
)

// caller makes the system calls of the test scripts in testdata/posix, and formats their results.
// See parse for the syntax.
type caller struct {
	files    map[string]int                // open descriptors, by the name that the script gave them
	noted    map[string]unix.Statx_t       // statuses saved by the script's `note` call
	programs []*exec.Cmd                   // processes started by the script's `run` call
	calls    map[string]func(callArgs) any // each returns an error or a result
	kept     keptMap
}

// keptMap is a mapping that outlives its descriptor.
type keptMap struct {
	bytes    []byte
	file     int // an O_PATH descriptor, used only for the length
	writable bool
}

func (k *keptMap) end() {
	if k.bytes != nil {
		_ = unix.Munmap(k.bytes)
		_ = unix.Close(k.file)
	}
	*k = keptMap{}
}

// make maps the first 64 KiB of a file with the descriptor's access mode.
func (k *keptMap) make(fd int) any {
	k.end()
	flags, err := unix.FcntlInt(uintptr(fd), unix.F_GETFL, 0)
	if err != nil {
		return err
	}

	prot := unix.PROT_READ
	if flags&unix.O_ACCMODE == unix.O_RDWR {
		prot |= unix.PROT_WRITE
	}

	m, err := unix.Mmap(fd, 0, 64<<10, prot, unix.MAP_SHARED) //nolint:forbidigo // in the helper
	if err != nil {
		return err
	}

	file, err := unix.Open(fmt.Sprintf("/proc/self/fd/%d", fd), unix.O_PATH, 0)
	*k = keptMap{m, file, prot&unix.PROT_WRITE != 0}
	return either(nil, err)
}

// at returns part of the mapping. It returns ENXIO beyond the end of the file, where an access
// would raise SIGBUS.
func (k *keptMap) at(offset, n int, writes bool) ([]byte, error) {
	var s unix.Stat_t
	switch {
	case k.bytes == nil || (writes && !k.writable):
		return nil, syscall.EACCES
	case unix.Fstat(k.file, &s) != nil || int64(offset+n) > s.Size || offset+n > len(k.bytes):
		return nil, syscall.ENXIO
	}
	return k.bytes[offset:][:n], nil
}

// callArgs are the arguments of a call. A missing one is empty, or 0 as a number.
type callArgs []string

func (w callArgs) at(i int) string {
	if i < len(w) {
		return w[i]
	}
	return ""
}

// path returns an argument as a path. Two quotation marks stand for the empty path.
func (w callArgs) path(i int) string { return strings.ReplaceAll(w.at(i), `""`, "") }

// number parses numbers and named constants joined by "|".
func (w callArgs) number(i int) int {
	sum := 0
	for word := range strings.SplitSeq(w.at(i), "|") {
		n, err := strconv.ParseInt(word, 0, 64)
		if value, known := constants[word]; known {
			n, err = int64(value), nil
		}
		if err != nil && word != "" {
			panic(fmt.Sprintf("%q is neither a number nor a known constant", word))
		}
		sum += int(n)
	}
	return sum
}

func (w callArgs) mode(i int) uint32 { return uint32(w.number(i)) }

var constants = map[string]int{
	"RDONLY": unix.O_RDONLY, "WRONLY": unix.O_WRONLY, "RDWR": unix.O_RDWR, "CREAT": unix.O_CREAT, "EXCL": unix.O_EXCL,
	"TRUNC": unix.O_TRUNC, "APPEND": unix.O_APPEND, "DIRECTORY": unix.O_DIRECTORY, "NOFOLLOW": unix.O_NOFOLLOW,
	"PATH":     unix.O_PATH,
	"NONBLOCK": unix.O_NONBLOCK, "TMPFILE": unix.O_TMPFILE, "SYNC": unix.O_SYNC, "DIRECT": unix.O_DIRECT,
	"NOATIME": unix.O_NOATIME,
	"SET":     unix.SEEK_SET, "CUR": unix.SEEK_CUR, "END": unix.SEEK_END, "DATA": unix.SEEK_DATA,
	"HOLE": unix.SEEK_HOLE,
	"KEEP": unix.FALLOC_FL_KEEP_SIZE, "PUNCH": unix.FALLOC_FL_PUNCH_HOLE, "ZERO": unix.FALLOC_FL_ZERO_RANGE,
	"SH": unix.LOCK_SH, "EX": unix.LOCK_EX, "UN": unix.LOCK_UN, "NB": unix.LOCK_NB,
	"RD": unix.F_RDLCK, "WR": unix.F_WRLCK, "UNLCK": unix.F_UNLCK,
	"R": unix.R_OK, "W": unix.W_OK, "X": unix.X_OK, "F": unix.F_OK,
	"CREATE": unix.XATTR_CREATE, "REPLACE": unix.XATTR_REPLACE,
	"FIFO": unix.S_IFIFO, "SOCK": unix.S_IFSOCK, "CHR": unix.S_IFCHR, "BLK": unix.S_IFBLK, "REG": unix.S_IFREG,
	"NOREPLACE": unix.RENAME_NOREPLACE, "EXCHANGE": unix.RENAME_EXCHANGE, "FOLLOW": unix.AT_SYMLINK_FOLLOW,
}

func newCaller() *caller {
	c := &caller{files: map[string]int{}, noted: map[string]unix.Statx_t{}}
	c.calls = map[string]func(callArgs) any{}
	for _, some := range []map[string]func(callArgs) any{
		c.namespaceCalls(), c.attributeCalls(), c.contentCalls(), c.helperCalls(),
	} {
		maps.Copy(c.calls, some)
	}
	return c
}

// do makes one call and returns "ok", the errno name or the result.
func (c *caller) do(line string) string {
	fields := strings.Fields(line)
	call := c.calls[fields[0]]
	if call == nil {
		return "the table has no call " + fields[0]
	}

	switch result := call(callArgs(fields[1:])).(type) {
	case nil:
		return "ok"
	case syscall.Errno:
		return strings.Replace(unix.ErrnoName(result), "ENOTSUP", "EOPNOTSUPP", 1) // two names for one errno
	default:
		return fmt.Sprint(result)
	}
}

// either returns err if it is not nil, and the result otherwise.
func either(result any, err error) any {
	if err != nil {
		return err
	}
	return result
}

// fd returns the named descriptor, or an invalid one.
func (c *caller) fd(w callArgs, i int) int {
	if fd, ok := c.files[w.at(i)]; ok {
		return fd
	}
	return 9999
}

// opened handles the result of open(2). It saves fd under the name letter, or closes fd if letter
// is empty.
func (c *caller) opened(fd int, err error, letter string) any {
	switch {
	case err != nil:
		return err
	case letter == "":
		return either(nil, unix.Close(fd))
	}
	c.files[letter] = fd
	return nil
}

func (c *caller) namespaceCalls() map[string]func(callArgs) any {
	return map[string]func(callArgs) any{
		// Arguments: PATH FLAGS [MODE [NAME]]. Later calls refer to the descriptor by NAME.
		"open": func(w callArgs) any {
			fd, err := unix.Open(w.path(0), w.number(1), w.mode(2))
			return c.opened(fd, err, w.at(3))
		},
		"close": func(w callArgs) any {
			fd := c.fd(w, 0)
			delete(c.files, w.at(0))
			return either(nil, unix.Close(fd))
		},
		"mkdir":   func(w callArgs) any { return either(nil, unix.Mkdir(w.path(0), w.mode(1))) },
		"mkdirs":  func(w callArgs) any { return either(nil, os.MkdirAll(w.path(0), 0o755)) },
		"mknod":   func(w callArgs) any { return either(nil, unix.Mknod(w.path(0), w.mode(1), w.number(2))) },
		"link":    func(w callArgs) any { return either(nil, unix.Link(w.path(0), w.path(1))) },
		"symlink": func(w callArgs) any { return either(nil, unix.Symlink(w.path(0), w.path(1))) },
		"unlink":  func(w callArgs) any { return either(nil, unix.Unlink(w.path(0))) },
		"rmdir":   func(w callArgs) any { return either(nil, unix.Rmdir(w.path(0))) },
		"rename": func(w callArgs) any { // Arguments: FROM TO [FLAGS].
			return either(nil, unix.Renameat2(unix.AT_FDCWD, w.path(0), unix.AT_FDCWD, w.path(1), uint(w.number(2))))
		},
		"publish": func(w callArgs) any { // Arguments: FD PATH. Links an open file that has no name at PATH.
			var s unix.Stat_t
			if unix.Fstat(c.fd(w, 0), &s) == nil && s.Nlink > 0 {
				return "it has a name"
			}
			from := fmt.Sprintf("/proc/self/fd/%d", c.fd(w, 0))
			return either(nil, unix.Linkat(unix.AT_FDCWD, from, unix.AT_FDCWD, w.path(1), unix.AT_SYMLINK_FOLLOW))
		},
		"readlink": func(w callArgs) any {
			target := make([]byte, unix.PathMax)
			n, err := unix.Readlink(w.path(0), target)
			return either(string(target[:max(n, 0)]), err)
		},
		"ls": func(w callArgs) any { // Arguments: PATH. Returns the sorted names.
			entries, err := os.ReadDir(w.path(0))
			if err != nil {
				return errnoOf(err)
			}
			var names []string
			for _, e := range entries {
				names = append(names, e.Name())
			}
			return "[" + strings.Join(names, ",") + "]"
		},
		"chdir":  func(w callArgs) any { return either(nil, unix.Chdir(w.path(0))) },
		"access": func(w callArgs) any { return either(nil, unix.Access(w.path(0), w.mode(1))) },
		"umask":  func(w callArgs) any { unix.Umask(w.number(0)); return nil },
		// Arguments: PATH. Returns the maximum name length, and whether the block and inode counts
		// are plausible.
		"statfs": func(w callArgs) any {
			var s unix.Statfs_t
			err := unix.Statfs(w.path(0), &s)
			return either(
				fmt.Sprint(s.Namelen, s.Bavail > 0 && s.Blocks >= s.Bfree && s.Files >= s.Ffree && s.Bsize > 0), err)
		},
	}
}

func (c *caller) contentCalls() map[string]func(callArgs) any {
	return map[string]func(callArgs) any{
		"write": func(w callArgs) any { return either(unix.Write(c.fd(w, 0), []byte(w.at(1)))) },
		"pwrite": func(w callArgs) any { // Arguments: FD TEXT OFFSET.
			return either(unix.Pwrite(c.fd(w, 0), []byte(w.at(1)), int64(w.number(2))))
		},
		"pread": func(w callArgs) any { // Arguments: FD LENGTH OFFSET. Zero bytes are shown as dots.
			text := make([]byte, w.number(1))
			n, err := unix.Pread(c.fd(w, 0), text, int64(w.number(2)))
			return either("'"+strings.ReplaceAll(string(text[:max(n, 0)]), "\x00", ".")+"'", err)
		},
		"read": func(w callArgs) any { // Arguments: PATH. Returns the whole content, with zero bytes as dots.
			text, err := os.ReadFile(w.path(0))
			if err != nil {
				return errnoOf(err)
			}
			return "'" + strings.ReplaceAll(string(text), "\x00", ".") + "'"
		},
		"poke": func(w callArgs) any { // Arguments: FD TEXT OFFSET. Writes through a shared mapping.
			text := w.at(1)
			offset := w.number(2)
			return c.mapped(w, offset+len(text), unix.PROT_READ|unix.PROT_WRITE, func(m []byte) any {
				return copy(m[offset:], text)
			})
		},
		"peek": func(w callArgs) any { // Arguments: FD LENGTH OFFSET. Reads through a shared mapping.
			n, offset := w.number(1), w.number(2)
			return c.mapped(w, offset+n, unix.PROT_READ, func(m []byte) any { return digest(m[offset:]) })
		},
		"digest": func(w callArgs) any { // Arguments: PATH. Returns the file's length and checksum.
			text, err := os.ReadFile(w.path(0))
			if err != nil {
				return errnoOf(err)
			}
			return digest(text)
		},
		"truncate":  func(w callArgs) any { return either(nil, unix.Truncate(w.path(0), int64(w.number(1)))) },
		"ftruncate": func(w callArgs) any { return either(nil, unix.Ftruncate(c.fd(w, 0), int64(w.number(1)))) },
		"fsync":     func(w callArgs) any { return either(nil, unix.Fsync(c.fd(w, 0))) },
		"fallocate": func(w callArgs) any { // Arguments: FD MODE OFFSET LENGTH.
			return either(nil, unix.Fallocate(c.fd(w, 0), w.mode(1), int64(w.number(2)), int64(w.number(3))))
		},
		"lseek": func(w callArgs) any { return either(unix.Seek(c.fd(w, 0), int64(w.number(1)), w.number(2))) },
		"copy": func(w callArgs) any { // Arguments: FROM_FD OFFSET TO_FD OFFSET LENGTH.
			from, to := int64(w.number(1)), int64(w.number(3))
			return either(unix.CopyFileRange(c.fd(w, 0), &from, c.fd(w, 2), &to, w.number(4), 0))
		},
		"keep": func(w callArgs) any { return c.kept.make(c.fd(w, 0)) },
		// Arguments: LENGTH OFFSET. Reads from the mapping that "keep" created.
		"seen": func(w callArgs) any {
			m, err := c.kept.at(w.number(1), w.number(0), false)
			return either(digest(m), err)
		},
		"put": func(w callArgs) any { // Arguments: TEXT OFFSET. Writes to the mapping that "keep" created.
			m, err := c.kept.at(w.number(1), len(w.at(0)), true)
			copy(m, w.at(0))
			return either(nil, err)
		},
		"flock": func(w callArgs) any { return either(nil, unix.Flock(c.fd(w, 0), w.number(1))) },
		"lock": func(w callArgs) any { // Arguments: FD TYPE START LENGTH.
			l := unix.Flock_t{Type: int16(w.number(1)), Start: int64(w.number(2)), Len: int64(w.number(3))}
			return either(nil, unix.FcntlFlock(uintptr(c.fd(w, 0)), unix.F_SETLK, &l))
		},
		"getlock": func(w callArgs) any { // Arguments: FD TYPE START LENGTH. Returns the conflicting lock.
			l := unix.Flock_t{Type: int16(w.number(1)), Start: int64(w.number(2)), Len: int64(w.number(3))}
			err := unix.FcntlFlock(uintptr(c.fd(w, 0)), unix.F_GETLK, &l)
			return either(
				fmt.Sprint(map[int16]string{unix.F_RDLCK: "RD ", unix.F_WRLCK: "WR ", unix.F_UNLCK: "none "}[l.Type],
					l.Start, " ", l.Len), err)
		},
	}
}

// mapped maps the first n bytes of a file while use runs. It returns ENXIO if the file is shorter.
func (c *caller) mapped(w callArgs, n, prot int, use func([]byte) any) any {
	var s unix.Stat_t
	if err := unix.Fstat(c.fd(w, 0), &s); err != nil {
		return err
	}
	if int64(n) > s.Size || s.Mode&unix.S_IFMT != unix.S_IFREG {
		return syscall.ENXIO
	}

	m, err := unix.Mmap(c.fd(w, 0), 0, n, prot, unix.MAP_SHARED) //nolint:forbidigo // in the helper
	if err != nil {
		return err
	}
	defer unix.Munmap(m)
	return use(m)
}

// digest summarizes content by its length and checksum.
func digest(text []byte) string {
	return fmt.Sprintf("%d bytes, %08x", len(text), crc32.ChecksumIEEE(text))
}

func (c *caller) attributeCalls() map[string]func(callArgs) any {
	return map[string]func(callArgs) any{
		"chmod":  func(w callArgs) any { return either(nil, unix.Chmod(w.path(0), w.mode(1))) },
		"fchmod": func(w callArgs) any { return either(nil, unix.Fchmod(c.fd(w, 0), w.mode(1))) },
		"chown":  func(w callArgs) any { return either(nil, unix.Chown(w.path(0), w.number(1), w.number(2))) },
		"lchown": func(w callArgs) any { return either(nil, unix.Lchown(w.path(0), w.number(1), w.number(2))) },
		"fchown": func(w callArgs) any { return either(nil, unix.Fchown(c.fd(w, 0), w.number(1), w.number(2))) },
		// Arguments: PATH ATIME MTIME [nofollow]. A time is seconds[.nanoseconds], "now" or "omit".
		"utimens": func(w callArgs) any {
			flags := 0
			if w.at(3) != "" {
				flags = unix.AT_SYMLINK_NOFOLLOW
			}
			return either(nil,
				unix.UtimesNanoAt(unix.AT_FDCWD, w.path(0), []unix.Timespec{moment(w.at(1)), moment(w.at(2))}, flags))
		},
		"setxattr": func(w callArgs) any { // Arguments: PATH NAME VALUE [FLAGS].
			return either(nil, unix.Setxattr(w.path(0), w.at(1), []byte(w.path(2)), w.number(3)))
		},
		"getxattr": func(w callArgs) any { // Arguments: PATH NAME [BUFFER_SIZE].
			value := make([]byte, max(w.number(2), 70_000*(1-min(len(w), 3)/3)))
			n, err := unix.Getxattr(w.path(0), w.at(1), value)
			return either("'"+string(value[:max(n, 0)])+"'", err)
		},
		"listxattr": func(w callArgs) any {
			names := make([]byte, 1000)
			n, err := unix.Listxattr(w.path(0), names)
			all := strings.Split(strings.TrimSuffix(string(names[:max(n, 0)]), "\x00"), "\x00")
			slices.Sort(all)
			return either("["+strings.Join(all, ",")+"]", err)
		},
		"setacl": func(w callArgs) any { // Arguments: PATH access|default ACL.
			a, err := dfs.ParseACL(w.at(2))
			if err == nil {
				err = unix.Setxattr(w.path(0), "system.posix_acl_"+w.at(1), identity.NewNames().EncodeACL(a), 0)
			}
			return either(nil, err)
		},
		"getacl": func(w callArgs) any { // Arguments: PATH access|default.
			value := make([]byte, 1000)
			n, err := unix.Getxattr(w.path(0), "system.posix_acl_"+w.at(1), value)
			if err != nil {
				return err
			}
			return either(identity.NewNames().DecodeACL(value[:n]))
		},
		"removexattr": func(w callArgs) any { return either(nil, unix.Removexattr(w.path(0), w.at(1))) },
	}
}

func moment(word string) unix.Timespec {
	switch word {
	case "now":
		return unix.Timespec{Nsec: unix.UTIME_NOW}
	case "omit":
		return unix.Timespec{Nsec: unix.UTIME_OMIT}
	}
	seconds, nanoseconds, _ := strings.Cut(word, ".")
	return unix.Timespec{
		Sec: int64(callArgs{seconds}.number(0)), Nsec: int64(callArgs{strings.TrimLeft(nanoseconds, "0")}.number(0)),
	}
}

// helperCalls returns the calls that are not single system calls.
func (c *caller) helperCalls() map[string]func(callArgs) any {
	return map[string]func(callArgs) any{
		// Arguments: PATH [FIELD...].
		"stat": func(w callArgs) any { return c.statFields(unix.AT_FDCWD, w.path(0), w[1:], 0) },
		"lstat": func(w callArgs) any {
			return c.statFields(unix.AT_FDCWD, w.path(0), w[1:], unix.AT_SYMLINK_NOFOLLOW)
		},
		"fstat": func(w callArgs) any { return c.statFields(c.fd(w, 0), "", w[1:], unix.AT_EMPTY_PATH) },
		"note": func(w callArgs) any { // Arguments: PATH... Saves the files' times for a later "moved" call.
			for _, path := range w {
				var s unix.Statx_t
				if err := unix.Statx(unix.AT_FDCWD, path, unix.AT_SYMLINK_NOFOLLOW,
					unix.STATX_BASIC_STATS, &s); err != nil {
					return err
				}
				c.noted[path] = s
			}
			return tick()
		},
		// Arguments: PATH. Returns which of mtime and ctime have advanced since the "note" call.
		"moved": func(w callArgs) any {
			var s unix.Statx_t
			err := unix.Statx(unix.AT_FDCWD, w.path(0), unix.AT_SYMLINK_NOFOLLOW, unix.STATX_BASIC_STATS, &s)
			old := c.noted[w.at(0)]
			moved := ""
			for name, times := range map[string][2]unix.StatxTimestamp{
				"m": {old.Mtime, s.Mtime}, "c": {old.Ctime, s.Ctime},
			} {
				if a, b := times[0], times[1]; b.Sec > a.Sec || (b.Sec == a.Sec && b.Nsec > a.Nsec) {
					moved = map[string]string{"m": "m" + moved, "c": moved + "c"}[name]
				}
			}
			return either("times:"+moved, err)
		},
		"run": func(w callArgs) any { // Arguments: PATH. Runs that program until the test case ends.
			program := exec.Command("./"+w.path(0), "60")
			if err := program.Start(); err != nil {
				return errnoOf(err)
			}
			c.programs = append(c.programs, program)
			return nil
		},
		"install": func(w callArgs) any { // Arguments: PATH. Copies /bin/sleep there.
			text, err := os.ReadFile("/bin/sleep")
			return either(nil, errors.Join(err, os.WriteFile(w.path(0), text, 0o755)))
		},
		"end": func(callArgs) any { // cleans up after a case
			c.kept.end()
			for _, program := range c.programs {
				_ = program.Process.Kill()
				_ = program.Wait()
			}

			for _, fd := range c.files {
				_ = unix.Close(fd)
			}

			unix.Umask(0o022)
			clear(c.files)
			clear(c.noted)
			c.programs = nil
			return nil
		},
		// Arguments: SYSCALL. Makes that system call with an invalid path pointer.
		"bad": func(w callArgs) any {
			number := map[string]uintptr{
				"stat": unix.SYS_STAT, "mkdir": unix.SYS_MKDIR, "unlink": unix.SYS_UNLINK,
				"readlink": unix.SYS_READLINK,
			}[w.at(0)]
			_, _, no := unix.Syscall(number, 1, uintptr(unsafe.Pointer(&unix.Stat_t{})), 10)
			return no
		},
	}
}

// tick waits for the next tick of the clock that timestamps files.
func tick() any {
	var first, now unix.Timespec
	err := unix.ClockGettime(unix.CLOCK_REALTIME_COARSE, &first)
	for now = first; err == nil && now == first; {
		err = unix.ClockGettime(unix.CLOCK_REALTIME_COARSE, &now)
	}
	return either(nil, err)
}

// errnoOf unwraps an errno.
func errnoOf(err error) any {
	if no := syscall.Errno(0); errors.As(err, &no) {
		return no
	}
	return err
}

// statFields returns the requested fields of a file's status.
func (c *caller) statFields(dir int, path string, fields []string, flags int) any {
	var s unix.Statx_t
	if err := unix.Statx(dir, path, flags, unix.STATX_BASIC_STATS, &s); err != nil {
		return err
	}

	kinds := map[uint16]string{
		unix.S_IFREG: "file", unix.S_IFDIR: "dir", unix.S_IFLNK: "link", unix.S_IFIFO: "fifo", unix.S_IFSOCK: "socket",
		unix.S_IFCHR: "char", unix.S_IFBLK: "block",
	}
	var results []string
	for _, field := range fields {
		results = append(results, map[string]func() string{
			"kind": func() string { return kinds[s.Mode&unix.S_IFMT] }, "mode": func() string {
				return fmt.Sprintf("%04o", s.Mode&0o7777)
			},
			"uid": func() string { return fmt.Sprint(s.Uid) }, "gid": func() string { return fmt.Sprint(s.Gid) },
			"size": func() string { return fmt.Sprint(s.Size) }, "nlink": func() string { return fmt.Sprint(s.Nlink) },
			"atime":  func() string { return fmt.Sprintf("%d.%09d", s.Atime.Sec, s.Atime.Nsec) },
			"mtime":  func() string { return fmt.Sprintf("%d.%09d", s.Mtime.Sec, s.Mtime.Nsec) },
			"length": func() string { return unlessDir(&s, s.Size) }, "links": func() string {
				return unlessDir(&s, uint64(s.Nlink))
			},
			// "dated" reports whether utimens has set the mtime. The tests pass only times below
			// 1000 s to utimens.
			"dated": func() string { return fmt.Sprint(s.Mtime.Sec < 1000) },
			"rdev":  func() string { return fmt.Sprint(s.Rdev_major, ":", s.Rdev_minor) },
		}[field]())
	}

	if len(results) == 0 {
		return nil
	}
	return strings.Join(results, " ")
}

// unlessDir formats n, or "-" for a directory, whose size and link count depend on the file system.
func unlessDir(s *unix.Statx_t, n uint64) string {
	if s.Mode&unix.S_IFMT == unix.S_IFDIR {
		return "-"
	}
	return fmt.Sprint(n)
}
