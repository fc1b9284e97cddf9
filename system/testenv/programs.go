package testenv

import (
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
)

var (
	forebay   = &program{pkg: "github.com/forebay/forebay/cmd/forebay", race: raceEnabled()}
	lab       = &program{pkg: "github.com/forebay/forebay/cmd/forebay-lab"}
	versitygw = &program{pkg: "github.com/versity/versitygw/cmd/versitygw"}
)

// Forebay returns the path of the forebay command, built from this checkout with the settings of a
// release. If the test has the race detector, so does the command. All tests share the file.
func Forebay(t testing.TB) string {
	t.Helper()
	return forebay.get(t)
}

// Lab is like Forebay for the forebay-lab command, which never has the race detector.
func Lab(t testing.TB) string {
	t.Helper()
	return lab.get(t)
}

// Versitygw is like Lab for the versitygw S3 server. It is a tool of Forebay's own module, so it
// shares nearly all of its compiled packages with the S3 gateway.
func Versitygw(t testing.TB) string {
	t.Helper()
	return versitygw.get(t)
}

// The go command runs with the process's first environment and directory, which tests may change.
var (
	initialEnv    = os.Environ()
	initialDir, _ = os.Getwd()
)

// program is a command that is built on first use.
type program struct {
	pkg  string
	race bool

	once sync.Once
	path string
	err  error
}

func (p *program) get(t testing.TB) string {
	t.Helper()
	p.once.Do(func() { p.path, p.err = p.build() })
	if p.err != nil {
		t.Fatalf("build %s: %v", p.pkg, p.err)
	}
	return p.path
}

// build builds the program below .bin. The go command keeps a file that is up to date, so only the
// first package's tests have to link it.
func (p *program) build() (string, error) {
	goMod, err := goCommand("env", "GOMOD").Output()
	if err != nil {
		return "", fmt.Errorf("find the module: %w", err)
	}

	root := filepath.Dir(string(goMod))
	dependOnSources(root)

	cmd := goCommand("build", "-trimpath", "-buildvcs=false", "-ldflags=-s -w")
	dir := filepath.Join(root, ".bin", "test")
	if p.race {
		dir += "-race"
		cmd.Args = append(cmd.Args, "-race", "-tags=pebblegozstd") // as in make test-race
		cmd.Env = append(cmd.Env, "CGO_ENABLED=1")
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", err
	}

	// The tests of other packages run at the same time, and must not replace the file.
	binary := filepath.Join(dir, path.Base(p.pkg))
	lock, err := os.Create(binary + ".lock")
	if err != nil {
		return "", err
	}
	defer lock.Close()

	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		return "", fmt.Errorf("lock %s: %w", lock.Name(), err)
	}

	cmd.Args = append(cmd.Args, "-o", binary, p.pkg)
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("%w\n%s", err, out)
	}
	return binary, nil
}

// dependOnSources makes go test discard a cached result when the forebay command changes. It knows
// which directories a test has read, but not what a subprocess has.
func dependOnSources(root string) {
	for _, name := range []string{"go.mod", "cmd", "fuse", "system"} {
		_ = filepath.WalkDir(filepath.Join(root, name), func(string, fs.DirEntry, error) error { return nil })
	}
}

func goCommand(args ...string) *exec.Cmd {
	cmd := exec.Command("go", args...)
	cmd.Dir = initialDir
	cmd.Env = append(slices.Clone(initialEnv), "CGO_ENABLED=0")
	return cmd
}

func raceEnabled() bool {
	info, ok := debug.ReadBuildInfo()
	return ok && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"})
}

// Stopped reports whether a process is stopped or has a pending SIGSTOP.
func Stopped(t testing.TB, pid int) bool {
	t.Helper()
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		t.Fatal(err)
	}

	_, state, _ := strings.Cut(string(text), "\nState:\t")
	_, waiting, _ := strings.Cut(string(text), "\nShdPnd:\t")
	signals, err := strconv.ParseUint(waiting[:16], 16, 64)
	if err != nil {
		t.Fatal(err)
	}
	return state[0] == 'T' || signals&(1<<(syscall.SIGSTOP-1)) != 0
}
