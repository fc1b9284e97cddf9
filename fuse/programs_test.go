//go:build e2e

package fuse

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/testenv"
)

// TestPrograms checks common access patterns of applications. Each case works in dir and verifies
// the result in elsewhere, which is the same directory seen through a second mount.
func TestPrograms(t *testing.T) {
	c := cluster(t)
	here, there := mount(t, c, Options{}), mount(t, c, Options{})
	for name, test := range map[string]func(t *testing.T, dir, elsewhere string){
		"rename above an open file":     renameAbove,
		"remove and recreate":           removeAndMake,
		"copy with time and mode":       copyAttributes,
		"append from many":              appendFromMany,
		"truncate beside a writer":      truncateBeside,
		"map and write":                 mapAndWrite,
		"leave a hole":                  leaveHole,
		"read a directory that changes": readChangingDirectory,
		"names at the limit":            namesAtTheLimit,
		"rename what cannot be":         renameWhatCannotBe,
		"extended attributes":           programAttributes,
		"save as editors do":            saveAsEditors,
	} {
		t.Run(name, func(t *testing.T) {
			dir := strings.ReplaceAll(name, " ", "-")
			ok(t, os.Mkdir(filepath.Join(here, dir), 0o755))
			test(t, filepath.Join(here, dir), filepath.Join(there, dir))
		})
	}
}

func renameAbove(t *testing.T, dir, elsewhere string) {
	ok(t, os.Mkdir(dir+"/a", 0o755))
	f := openRW(t, dir+"/a/log", os.O_CREATE)
	writeString(t, f, "before ")
	ok(t, os.Rename(dir+"/a", dir+"/b"))
	writeString(t, f, "after")
	ok(t, f.Close())
	checkContent(t, elsewhere+"/b/log", "before after")
	if _, err := os.Stat(elsewhere + "/a"); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the old directory: %v", err)
	}
}

// removeAndMake checks that writes to a removed file do not reach a new file of the same name.
func removeAndMake(t *testing.T, dir, elsewhere string) {
	old := openRW(t, dir+"/f", os.O_CREATE)
	writeString(t, old, "old")
	ok(t, os.Remove(dir+"/f"))
	writeFile(t, dir+"/f", "new")
	writeString(t, old, " and on")
	got := make([]byte, 100)
	if n, _ := old.ReadAt(got, 0); string(got[:n]) != "old and on" {
		t.Errorf("the removed file holds %q", got[:n])
	}

	ok(t, old.Sync(), old.Close())
	checkContent(t, dir+"/f", "new")
	checkContent(t, elsewhere+"/f", "new")
}

// copyAttributes checks that a time and a read-only mode set before close, as by cp -p, survive the
// flush.
func copyAttributes(t *testing.T, dir, elsewhere string) {
	at := time.Date(2001, 2, 3, 4, 5, 6, 0, time.UTC)
	f := openRW(t, dir+"/f", os.O_CREATE)
	writeString(t, f, "content")
	ok(t, os.Chtimes(f.Name(), at, at), f.Chmod(0o440), f.Close())

	for _, path := range []string{dir + "/f", elsewhere + "/f"} {
		s, err := os.Stat(path)
		ok(t, err)
		if !s.ModTime().Equal(at) || s.Mode() != 0o440 || s.Size() != 7 {
			t.Errorf("%s: %v, %v, %d bytes", path, s.ModTime(), s.Mode(), s.Size())
		}
	}
	checkContent(t, elsewhere+"/f", "content")
}

// appendFromMany checks that concurrent appenders lose and tear no lines.
func appendFromMany(t *testing.T, dir, elsewhere string) {
	const writers, lines = 4, 25
	var all sync.WaitGroup
	for w := range writers {
		f := openRW(t, dir+"/log", os.O_CREATE|os.O_APPEND)
		all.Go(func() {
			for i := range lines {
				if _, err := fmt.Fprintf(f, "writer %d line %d\n", w, i); err != nil {
					t.Error(err)
				}
			}
			if err := f.Close(); err != nil {
				t.Error(err)
			}
		})
	}

	all.Wait()
	text, err := os.ReadFile(elsewhere + "/log")
	ok(t, err)
	got := strings.Split(strings.TrimSuffix(string(text), "\n"), "\n")
	slices.Sort(got)
	if len(slices.Compact(got)) != writers*lines || !strings.HasPrefix(got[0], "writer 0 line 0") {
		t.Errorf("%d lines of %d: %.200q", len(got), writers*lines, text)
	}
}

func truncateBeside(t *testing.T, dir, elsewhere string) {
	f := openRW(t, dir+"/f", os.O_CREATE)
	writeString(t, f, "0123456789")
	ok(t, os.Truncate(dir+"/f", 4))
	if s, err := f.Stat(); err != nil || s.Size() != 4 {
		t.Errorf("the writer sees %v bytes: %v", s.Size(), err)
	}

	writeString(t, f, "X") // at offset 10, leaving a hole
	ok(t, f.Close())
	checkContent(t, elsewhere+"/f", "0123\x00\x00\x00\x00\x00\x00X")
	writeFile(t, dir+"/f", "short")
	checkContent(t, elsewhere+"/f", "short")
}

func mapAndWrite(t *testing.T, dir, elsewhere string) {
	f := openRW(t, dir+"/f", os.O_CREATE)
	ok(t, f.Truncate(8192))
	mapped := mapFile(t, f, 8192, unix.PROT_READ|unix.PROT_WRITE)
	mapped.write(4000, strings.Repeat("m", 200))
	mapped.sync()
	mapped.unmap()
	ok(t, f.Close())

	got, err := os.ReadFile(elsewhere + "/f")
	if err != nil || len(got) != 8192 || !bytes.Equal(got[4000:4200], bytes.Repeat([]byte("m"), 200)) ||
		got[3999] != 0 || got[4200] != 0 {
		t.Errorf("%d bytes, %q: %v", len(got), got[3995:min(4005, len(got))], err)
	}
}

func leaveHole(t *testing.T, dir, elsewhere string) {
	const at = 3<<20 + 5
	f := openRW(t, dir+"/f", os.O_CREATE)
	_, err := f.WriteAt([]byte("end"), at)
	ok(t, err, f.Close())
	got, err := os.ReadFile(elsewhere + "/f")
	if err != nil || len(got) != at+3 || string(got[at:]) != "end" || len(bytes.Trim(got[:at], "\x00")) != 0 {
		t.Errorf("%d bytes: %v", len(got), err)
	}
}

// readChangingDirectory checks that a listing returns each unchanged entry once while others are
// added and removed, and that rewinding shows the current entries.
func readChangingDirectory(t *testing.T, dir, _ string) {
	want := map[string]bool{}
	for i := range 50 {
		name := fmt.Sprintf("stays-%02d-%s", i, strings.Repeat("x", 60))
		want[name] = true
		writeFile(t, filepath.Join(dir, name), "")
	}

	d, err := os.Open(dir)
	ok(t, err)
	defer d.Close()

	seen := map[string]int{}
	for i := 0; ; i++ {
		names, err := d.Readdirnames(5)
		if err != nil {
			break
		}

		for _, name := range names {
			seen[name]++
		}

		writeFile(t, fmt.Sprintf("%s/comes-%d", dir, i), "")
		if i > 0 {
			ok(t, os.Remove(fmt.Sprintf("%s/comes-%d", dir, i-1)))
		}
	}

	for name := range want {
		if seen[name] != 1 {
			t.Errorf("%s was listed %d times", name, seen[name])
		}
	}

	_, err = d.Seek(0, 0)
	ok(t, err)
	if names, err := d.Readdirnames(-1); err != nil || len(names) != 51 {
		t.Errorf("read again: %d names: %v", len(names), err)
	}
}

func namesAtTheLimit(t *testing.T, dir, elsewhere string) {
	long := strings.Repeat("ä", 127) + "z" // 255 bytes
	writeFile(t, filepath.Join(dir, long), "x")
	checkContent(t, filepath.Join(elsewhere, long), "x")
	if err := os.WriteFile(filepath.Join(dir, long+"z"), nil, 0o644); !errors.Is(err, syscall.ENAMETOOLONG) {
		t.Errorf("256 bytes: %v", err)
	}
	for _, name := range []string{"a b", "a\nb", "-rf", "*", "ümlaut", "%2e%2e"} {
		writeFile(t, filepath.Join(dir, name), name)
		checkContent(t, filepath.Join(elsewhere, name), name)
	}
}

func renameWhatCannotBe(t *testing.T, dir, _ string) {
	ok(t, os.MkdirAll(dir+"/a/b", 0o755), os.MkdirAll(dir+"/full/x", 0o755))
	writeFile(t, dir+"/f", "")

	for _, c := range []struct {
		from, to string
		want     error
	}{
		{"a", "a/b/c", syscall.EINVAL}, {"none", "f", syscall.ENOENT}, {"a", "f", syscall.ENOTDIR},
		{"f", "a", syscall.EISDIR},
		{"a", "full", syscall.ENOTEMPTY}, {"f", "f", nil}, {"a", "a", nil}, {"f", "none/f", syscall.ENOENT},
	} {
		if err := syscall.Rename(filepath.Join(dir, c.from), filepath.Join(dir, c.to)); !errors.Is(err, c.want) {
			t.Errorf("%s to %s: %v, want %v", c.from, c.to, err, c.want)
		}
	}
}

// programAttributes checks extended attributes, including across a rename and from another mount.
func programAttributes(t *testing.T, dir, elsewhere string) {
	writeFile(t, dir+"/f", "")
	ok(t, unix.Setxattr(dir+"/f", "user.one", []byte("1"), unix.XATTR_CREATE),
		unix.Setxattr(dir+"/f", "user.empty", nil, 0))
	if err := unix.Setxattr(dir+"/f", "user.one", []byte("2"), unix.XATTR_CREATE); !errors.Is(err, syscall.EEXIST) {
		t.Errorf("made twice: %v", err)
	}
	if err := unix.Setxattr(dir+"/f", "user.two", []byte("2"), unix.XATTR_REPLACE); !errors.Is(err, syscall.ENODATA) {
		t.Errorf("replaced what is not there: %v", err)
	}

	ok(t, os.Rename(dir+"/f", dir+"/g"))
	value := make([]byte, 10)
	if n, err := unix.Getxattr(elsewhere+"/g", "user.one", value); err != nil || string(value[:n]) != "1" {
		t.Errorf("read %q: %v", value[:max(n, 0)], err)
	}
	if n, err := unix.Getxattr(elsewhere+"/g", "user.one", nil); err != nil || n != 1 {
		t.Errorf("its size is %d: %v", n, err)
	}
	if n, err := unix.Listxattr(elsewhere+"/g", make([]byte, 100)); err != nil ||
		n != len("user.one\x00user.empty\x00") {
		t.Errorf("%d bytes of names: %v", n, err)
	}
	if _, err := unix.Listxattr(elsewhere+"/g", make([]byte, 3)); !errors.Is(err, syscall.ERANGE) {
		t.Errorf("with a short buffer: %v", err)
	}

	ok(t, unix.Removexattr(dir+"/g", "user.one"))
	if _, err := unix.Getxattr(dir+"/g", "user.one", value); !errors.Is(err, syscall.ENODATA) {
		t.Errorf("removed: %v", err)
	}
}

// saveAsEditors checks that readers on both mounts always see a whole version while the file is
// replaced by renames.
func saveAsEditors(t *testing.T, dir, elsewhere string) {
	content := func(i int) string { return strings.Repeat(fmt.Sprint(i%10), 20_000+100*i) }
	writeFile(t, dir+"/f", content(0))

	var readers sync.WaitGroup
	stop := make(chan struct{})
	for _, path := range []string{dir + "/f", elsewhere + "/f"} {
		readers.Go(func() {
			for {
				select {
				case <-stop:
					return
				default:
				}
				got, err := os.ReadFile(path)
				if err != nil || len(got) == 0 || string(got) != content((len(got)-20_000)/100) {
					t.Errorf("%s has %d bytes that were never saved: %v", path, len(got), err)
					return
				}
			}
		})
	}

	for i := range 20 {
		writeFile(t, dir+"/f.new", content(i))
		ok(t, os.Rename(dir+"/f.new", dir+"/f"))
	}

	close(stop)
	readers.Wait()
	checkContent(t, elsewhere+"/f", content(19))
}

// TestRunningPrograms checks that a running executable cannot be opened for writing or truncated.
func TestRunningPrograms(t *testing.T) {
	sleep, err := exec.LookPath("sleep")
	if err != nil {
		testenv.Missing(t, "there is no program to run")
	}

	code, err := os.ReadFile(sleep)
	ok(t, err)
	program := filepath.Join(mount(t, cluster(t), Options{}), "sleep")
	ok(t, os.WriteFile(program, code, 0o755))
	running := shellIn(t.Context(), filepath.Dir(program), "exec ./sleep 100")
	ok(t, running.Start())
	defer running.Wait()
	defer running.Process.Kill()

	for end := time.Now().Add(20 * time.Second); ; time.Sleep(time.Millisecond) {
		if runs, _ := os.Readlink(fmt.Sprintf("/proc/%d/exe", running.Process.Pid)); runs == program {
			break
		}
		if time.Now().After(end) {
			t.Fatal("it does not run")
		}
	}

	for _, flags := range []int{os.O_WRONLY, os.O_RDWR, os.O_RDONLY | os.O_TRUNC} {
		if f, err := os.OpenFile(program, flags, 0); !errors.Is(err, syscall.ETXTBSY) {
			t.Errorf("opened with %#x: %v", flags, err)
			f.Close()
		}
	}

	if got, err := os.ReadFile(program); err != nil || !bytes.Equal(got, code) {
		t.Errorf("%d bytes are left of %d: %v", len(got), len(code), err)
	}
}
