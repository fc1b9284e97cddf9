package local

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/forebay/forebay/system/dfs"
)

// TestErrnoKinds checks that convert gives each errno its kind, however it is wrapped, and keeps it
// in the error chain.
func TestErrnoKinds(t *testing.T) {
	for errno, want := range map[syscall.Errno]dfs.Kind{
		syscall.ENOENT: dfs.NotFound, syscall.EEXIST: dfs.AlreadyExists, syscall.ENOTDIR: dfs.NotDirectory,
		syscall.EISDIR:    dfs.IsDirectory,
		syscall.ENOTEMPTY: dfs.NotEmpty, syscall.EACCES: dfs.PermissionDenied, syscall.EPERM: dfs.PermissionDenied,
		syscall.EROFS:  dfs.ReadOnly,
		syscall.ENOSPC: dfs.NoSpace, syscall.EDQUOT: dfs.NoSpace, syscall.EFBIG: dfs.NoSpace,
		syscall.ENAMETOOLONG: dfs.NameTooLong,
		syscall.ELOOP:        dfs.NotDirectory, syscall.EXDEV: dfs.CrossMount, syscall.ESTALE: dfs.Unavailable,
		syscall.ETIMEDOUT: dfs.Unavailable,
		syscall.EBUSY:     dfs.Unavailable, syscall.EINTR: dfs.Unavailable, syscall.EMFILE: dfs.ResourceExhausted,
		syscall.ENFILE: dfs.ResourceExhausted,
		syscall.EIO:    dfs.UnderStore, syscall.EINVAL: dfs.UnderStore, syscall.ENXIO: dfs.UnderStore,
	} {
		for form, err := range map[string]error{
			"bare": errno, "of a path": &fs.PathError{Op: "openat", Path: "/secret/place", Err: errno},
			"wrapped": fmt.Errorf("copying: %w", &os.SyscallError{Syscall: "write", Err: errno}),
		} {
			got := convert(err, "write", "dir/o")
			var e *dfs.Error
			if !errors.As(got, &e) || e.Kind != want || e.Op != "write" || e.Path != "dir/o" ||
				!errors.Is(got, errno) || !strings.Contains(e.Detail, errno.Error()) {
				t.Errorf("%v %s: %#v, want %v", errno, form, got, want)
			}
			if form == "of a path" && strings.Contains(e.Detail, "/secret/place") {
				t.Errorf("%v: %q names the path twice", errno, e.Detail)
			}
			if again := convert(got, "read", "another"); again != got {
				t.Errorf("%v: converted twice it is %v", errno, again)
			}
		}
	}

	if err := convert(nil, "write", "o"); err != nil {
		t.Errorf("nil became %v", err)
	}
}
