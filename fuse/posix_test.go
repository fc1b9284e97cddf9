//go:build e2e

package fuse

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/hanwen/go-fuse/v2/posixtest"
	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/testenv"
)

// skippedPosixTests are the go-fuse cases that need hard links, that no file system passes, or that
// take too long.
var skippedPosixTests = map[string]string{
	"FcntlFlockLocksFile": "a process's locks do not exclude each other: ext4 fails it, too",
	"Link":                "hard links are refused",
	"LinkUnlinkRename":    "hard links are refused",
	"OpenSymlinkRace":     "takes a minute; TestReplacedWhileOpened covers it",
}

// TestPosix runs go-fuse's POSIX test suite.
func TestPosix(t *testing.T) {
	point := mount(t, cluster(t), Options{})

	// FdLeak counts this process's descriptors. It runs first, because the cluster opens some while
	// it uploads the empty files of other cases in the background.
	others := slices.DeleteFunc(slices.Sorted(maps.Keys(posixtest.All)), func(n string) bool { return n == "FdLeak" })
	for _, name := range append([]string{"FdLeak"}, others...) {
		t.Run(name, func(t *testing.T) {
			if why := skippedPosixTests[name]; why != "" {
				t.Skip(why)
			}
			dir := filepath.Join(point, name)
			if err := os.Mkdir(dir, 0o755); err != nil {
				t.Fatal(err)
			}
			posixtest.All[name](t, dir)
		})
	}
}

// TestWritten checks that a closed file is in the cluster, byte for byte.
func TestWritten(t *testing.T) {
	c := cluster(t)
	point := mount(t, c, Options{})
	want := bytes.Repeat([]byte("0123456789abcdef"), 300_000)
	if err := os.WriteFile(filepath.Join(point, "f"), want, 0o640); err != nil {
		t.Fatal(err)
	}
	got, err := c.ReadFile(t.Context(), "/f")
	if err != nil || !bytes.Equal(got, want) {
		t.Fatalf("the cluster has %d bytes of %d: %v", len(got), len(want), err)
	}
}

// TestCloseToOpen checks that an open sees what another mount has closed, even while an older
// handle is open.
func TestCloseToOpen(t *testing.T) {
	c, _ := clusterOf(t, 1, 2)
	a, b := filepath.Join(mount(t, c[0], Options{}), "f"), filepath.Join(mount(t, c[1], Options{}), "f")
	held, err := os.Create(a)
	if err != nil {
		t.Fatal(err)
	}
	defer held.Close()

	if _, err := held.WriteString("first"); err != nil {
		t.Fatal(err)
	}
	if err := held.Sync(); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(b, []byte("other"), 0o644); err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile(a); err != nil || string(got) != "other" {
		t.Errorf("read %q: %v", got, err)
	}
}

// callingProgram is the environment variable that marks a helper process.
const callingProgram = "FOREBAY_TEST_CALLS"

// TestCallingProgram is the helper process that makes the system calls. It prints one result per
// input line, and does nothing in a normal test run.
func TestCallingProgram(t *testing.T) {
	if os.Getenv(callingProgram) == "" {
		return
	}
	c := newCaller()
	lines := bufio.NewScanner(os.Stdin)
	results := os.NewFile(3, "answers")
	for lines.Buffer(nil, 1<<20); lines.Scan(); {
		fmt.Fprintf(results, "%q\n", c.do(lines.Text()))
	}
}

// testUsers are the credentials of the helper processes. Both "root" and "second" run as root, so
// that tests can check interactions between two processes.
var testUsers = map[string]*syscall.Credential{
	"root": {}, "second": {}, "ann": {Uid: 65533, Gid: 65533}, "bob": {Uid: 65532, Gid: 65532, Groups: []uint32{65533}},
}

// side is a file system under test, with its helper processes.
type side struct {
	t       *testing.T
	name    string
	root    string
	callers map[string]*process
}

type process struct {
	in  io.WriteCloser
	out *bufio.Reader
}

// start starts a user's helper process.
func (s *side) start(who string) *process {
	cmd := exec.Command("/proc/self/exe", "-test.run=^TestCallingProgram$", "-test.count=1")
	cmd.Env = append(os.Environ(), callingProgram+"=1", "GOMAXPROCS=1")
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: testUsers[who]}
	cmd.Dir = "/"
	cmd.Stderr = s.t.Output()
	in, err := cmd.StdinPipe()
	ok(s.t, err)
	out, results, err := os.Pipe()
	ok(s.t, err)
	cmd.ExtraFiles = []*os.File{results}
	ok(s.t, cmd.Start(), results.Close())
	s.t.Cleanup(func() {
		_ = in.Close()
		if err := cmd.Wait(); err != nil {
			s.t.Errorf("%s's process on %s: %v", who, s.name, err)
		}
		_ = out.Close()
	})
	return &process{in, bufio.NewReader(out)}
}

// call makes a call as a user and returns the result.
func (s *side) call(who, line string) string {
	p := s.callers[who]
	if p == nil {
		p = s.start(who)
		s.callers[who] = p
	}

	_, err := fmt.Fprintln(p.in, line)
	ok(s.t, err)
	result, err := p.out.ReadString('\n')
	ok(s.t, err)
	result, err = strconv.Unquote(strings.TrimSpace(result))
	ok(s.t, err)
	return result
}

// step is one system call of a test script in testdata/posix, with its expected result.
type step struct {
	at        string // file name and line number
	who, call string
	want      string
}

// group is a test case: steps that run in their own directory.
type group struct {
	name  string
	skip  string // the reason to skip it on the mount; it still runs on the local disk
	steps []step
}

// parse reads a test script, whose lines have these forms:
//
//	case NAME                    begins a case
//	skip REASON                  skips the case on the mount
//	all NAME = CALL | CALL       defines a list of calls that contain %
//	[USER:] CALL ARGS [= WANT]   makes a call, which must succeed unless WANT is given
//	each NAME ARGS = WANT        makes every call of a list, with ARGS in place of %
//
// {name:N} expands to a name of N bytes, {path:N} to an N-byte path to the file f, {deep:N} to an
// N-byte path of nested directories, and {byte:N} to the byte N.
func parse(t *testing.T, file string) (groups []group) {
	text, err := os.ReadFile(file)
	ok(t, err)

	all := map[string][]string{}
	for i, line := range strings.Split(string(text), "\n") {
		line = long.ReplaceAllStringFunc(strings.TrimSpace(line), expand)
		verb, rest, _ := strings.Cut(line, " ")
		at := fmt.Sprintf("%s:%d", filepath.Base(file), i+1)
		switch {
		case line == "" || strings.HasPrefix(line, "#"):
		case verb == "case":
			groups = append(groups, group{name: rest})
		case verb == "skip":
			groups[len(groups)-1].skip = rest
		case verb == "all":
			name, calls, _ := strings.Cut(rest, " = ")
			all[name] = strings.Split(calls, " | ")
		default:
			g := &groups[len(groups)-1]
			calls := []string{"%"}
			who, rest, named := strings.Cut(line, ": ")
			if !named {
				who, rest = "root", line
			}

			if each, found := strings.CutPrefix(rest, "each "); found {
				verb, rest, _ = strings.Cut(each, " ")
				calls = all[verb]
				if calls == nil {
					t.Fatalf("%s: there are no calls of the name %q", at, verb)
				}
			}

			call, want, wants := strings.Cut(rest, " = ")
			if !wants {
				want = "ok"
			}

			for _, form := range calls {
				g.steps = append(g.steps, step{at, who, strings.ReplaceAll(form, "%", call), want})
			}
		}
	}
	return groups
}

var long = regexp.MustCompile(`\{(name|path|deep|byte):(\d+)\}`)

// expand expands a placeholder such as {name:255}. See parse.
func expand(what string) string {
	parts := long.FindStringSubmatch(what)
	n, _ := strconv.Atoi(parts[2])
	switch parts[1] {
	case "byte":
		return string([]byte{byte(n)})
	case "name":
		return strings.Repeat("n", n)
	case "path":
		return strings.Repeat("./", (n-1)/2) + strings.Repeat("/", (n-1)%2) + "f"
	}

	names := strings.Repeat(strings.Repeat("d", 200)+"/", n/201+1)[:n]
	return names[:n-1] + "d" // no trailing slash
}

// run runs a case in an existing directory and returns the mismatches.
func (s *side) run(g *group, dir string) (wrong []string) {
	ready := map[string]bool{}
	for _, step := range g.steps {
		if !ready[step.who] {
			ready[step.who] = true
			s.call(step.who, "chdir "+filepath.Join(s.root, dir))
		}
		if got := s.call(step.who, step.call); got != step.want {
			wrong = append(wrong, fmt.Sprintf("%s: %s: %.150s: %s has %.200s, want %.200s",
				step.at, step.who, step.call, s.name, got, step.want))
		}
	}

	for who := range ready {
		s.call(who, "end")
		s.call(who, "chdir /")
	}
	return wrong
}

// both runs a case on the local disk and on the mount.
func (g *group) both(t *testing.T, dir string, native, mounted *side) {
	for _, wrong := range native.run(g, dir) {
		t.Errorf("the table does not match the local disk: %s", wrong)
	}
	if g.skip != "" {
		t.Skip(g.skip)
	}
	for _, wrong := range mounted.run(g, dir) {
		t.Error(wrong)
	}
}

// newSide makes dir accessible to all users and returns it as a file system under test.
func newSide(t *testing.T, name, dir string) *side {
	ok(t, os.Chmod(filepath.Dir(dir), 0o755))
	if err := os.Chmod(dir, 0o755); !errors.Is(err, syscall.EROFS) {
		ok(t, err)
	}
	return &side{t, name, dir, map[string]*process{}}
}

// TestPosixTable runs the tables in testdata/posix, which cover each system call with its effects
// and errors. Both the local disk and the mount must match them.
func TestPosixTable(t *testing.T) { tables(t, Options{AllowOther: true}, "testdata/posix/*.txt") }

// TestPosixTablePassthrough runs the same tables with passthrough for every eligible file.
func TestPosixTablePassthrough(t *testing.T) {
	tables(t, alwaysPassthrough(Options{AllowOther: true}), "testdata/posix/*.txt")
}

func tables(t *testing.T, o Options, pattern string) {
	testenv.NeedRoot(t)
	native := newSide(t, "the local disk", t.TempDir())
	mounted := newSide(t, "the mount", mount(t, clusterFor(t, o), o))
	files, err := filepath.Glob(pattern)
	ok(t, err)

	for _, file := range files {
		table := strings.TrimSuffix(filepath.Base(file), ".txt")
		for i, g := range parse(t, file) {
			t.Run(table+"/"+g.name, func(t *testing.T) {
				dir := fmt.Sprintf("%s-%d", table, i)
				ok(t, os.Mkdir(filepath.Join(native.root, dir), 0o755),
					os.Mkdir(filepath.Join(mounted.root, dir), 0o755))
				g.both(t, dir, native, mounted)
			})
		}
	}
}

// TestPosixReadOnly compares a dataset mount with a read-only bind mount of the local disk.
func TestPosixReadOnly(t *testing.T) {
	testenv.NeedRoot(t)
	c := cluster(t)
	disk := t.TempDir()
	writable := mount(t, c, Options{})
	for _, dir := range []string{disk, writable} {
		writeFile(t, dir+"/f", "text")
		ok(t, os.Chmod(dir, 0o755), os.Mkdir(dir+"/d", 0o755), os.Symlink("f", dir+"/s"))
	}

	view := t.TempDir()
	if err := unix.Mount(disk, view, "", unix.MS_BIND, ""); err != nil {
		testenv.Missing(t, "this machine does not let us mount: %v", err)
	}
	t.Cleanup(func() { ok(t, unix.Unmount(view, 0)) })

	ok(t, unix.Mount("", view, "", unix.MS_BIND|unix.MS_REMOUNT|unix.MS_RDONLY, ""))
	native := newSide(t, "the local disk", view)
	mounted := newSide(t, "the mount", mount(t, c, Options{AllowOther: true, Profile: Dataset}))
	for _, g := range parse(t, "testdata/posix/readonly/all.txt") {
		t.Run(g.name, func(t *testing.T) { g.both(t, "", native, mounted) })
	}
}
