package fuse

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// callingProgram is set for the processes that make the table's calls.
const callingProgram = "FOREBAY_TEST_CALLS"

// TestCallingProgram is such a process, and nothing unless a side starts it. It answers each line with one.
func TestCallingProgram(t *testing.T) {
	if os.Getenv(callingProgram) == "" {
		return
	}
	c, lines, answers := newCaller(), bufio.NewScanner(os.Stdin), os.NewFile(3, "answers")
	for lines.Buffer(nil, 1<<20); lines.Scan(); {
		fmt.Fprintf(answers, "%q\n", c.do(lines.Text()))
	}
}

// people are whose processes make the calls. Two of root's show what processes do to each other.
var people = map[string]*syscall.Credential{
	"root": {}, "second": {}, "ann": {Uid: 65533, Gid: 65533}, "bob": {Uid: 65532, Gid: 65532, Groups: []uint32{65533}},
}

// side is a file system with processes in it.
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

// start starts who's process.
func (s *side) start(who string) *process {
	cmd := exec.Command("/proc/self/exe", "-test.run=^TestCallingProgram$", "-test.count=1")
	cmd.Env = append(os.Environ(), callingProgram+"=1", "GOMAXPROCS=1")
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: people[who]}
	cmd.Dir, cmd.Stderr = "/", s.t.Output()
	in, err := cmd.StdinPipe()
	ok(s.t, err)
	out, answers, err := os.Pipe()
	ok(s.t, err)
	cmd.ExtraFiles = []*os.File{answers}
	ok(s.t, cmd.Start(), answers.Close())
	s.t.Cleanup(func() {
		_ = in.Close()
		if err := cmd.Wait(); err != nil {
			s.t.Errorf("%s's process on %s: %v", who, s.name, err)
		}
		_ = out.Close()
	})
	return &process{in, bufio.NewReader(out)}
}

// call has who make a call, and gives its answer.
func (s *side) call(who, line string) string {
	p := s.callers[who]
	if p == nil {
		p = s.start(who)
		s.callers[who] = p
	}
	_, err := fmt.Fprintln(p.in, line)
	ok(s.t, err)
	answer, err := p.out.ReadString('\n')
	ok(s.t, err)
	answer, err = strconv.Unquote(strings.TrimSpace(answer))
	ok(s.t, err)
	return answer
}

// step is one line of the table.
type step struct {
	at        string // file and number of the line
	who, call string
	want      string
}

// group is one case: steps in a directory of their own.
type group struct {
	name  string
	skip  string // why the mount cannot; the machine's own file system runs it all the same
	steps []step
}

// parse reads a table:
//
//	case NAME                  begins a case
//	skip WHY                   the mount does not run it
//	all NAME = CALL | CALL     names calls with a %
//	[WHO:] CALL WORDS [= WANT] makes a call; without a wish it must succeed
//	each NAME WORDS = WANT     makes all calls of that name, with the words in place of %
//
// {name:N} is a name of N bytes, {path:N} a way of N bytes to the file f, {deep:N} one of N bytes through directories d...,
// and {byte:N} one byte.
func parse(t *testing.T, file string) (groups []group) {
	text, err := os.ReadFile(file)
	ok(t, err)
	all := map[string][]string{}
	for i, line := range strings.Split(string(text), "\n") {
		line = long.ReplaceAllStringFunc(strings.TrimSpace(line), stretch)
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
				if calls = all[verb]; calls == nil {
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

// stretch makes a name or path of an exact length.
func stretch(what string) string {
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
	return names[:n-1] + "d" // and no slash at the end
}

// run runs a case on one side, in a directory that is there, and gives what went otherwise than the table says.
func (s *side) run(g *group, dir string) (wrong []string) {
	ready := map[string]bool{}
	for _, step := range g.steps {
		if !ready[step.who] {
			ready[step.who] = true
			s.call(step.who, "chdir "+filepath.Join(s.root, dir))
		}
		if got := s.call(step.who, step.call); got != step.want {
			wrong = append(wrong, fmt.Sprintf("%s: %s: %.150s: %s has %.200s, want %.200s", step.at, step.who, step.call, s.name, got, step.want))
		}
	}
	for who := range ready {
		s.call(who, "end")
		s.call(who, "chdir /")
	}
	return wrong
}

// both runs a case on both sides.
func (g *group) both(t *testing.T, dir string, native, mounted *side) {
	for _, wrong := range native.run(g, dir) {
		t.Errorf("the table is wrong, or this machine: %s", wrong)
	}
	if g.skip != "" {
		t.Skip(g.skip)
	}
	for _, wrong := range mounted.run(g, dir) {
		t.Error(wrong)
	}
}

// reachable is a new side in a directory that everybody may reach.
func reachable(t *testing.T, name, dir string) *side {
	ok(t, os.Chmod(filepath.Dir(dir), 0o755))
	if err := os.Chmod(dir, 0o755); !errors.Is(err, syscall.EROFS) {
		ok(t, err)
	}
	return &side{t, name, dir, map[string]*process{}}
}

// TestPosixTable runs the tables of testdata/posix: each call of a file system with each error that POSIX names for it, and what it does
// when it succeeds. The machine's own file system must agree with the table, and then the mount must.
func TestPosixTable(t *testing.T) { tables(t, Options{AllowOther: true}, "testdata/posix/*.txt") }

func tables(t *testing.T, o Options, pattern string) {
	if os.Geteuid() != 0 {
		t.Skip("only root runs programs as somebody else")
	}
	native := reachable(t, "the local disk", t.TempDir())
	mounted := reachable(t, "the mount", mount(t, cluster(t), o))
	files, err := filepath.Glob(pattern)
	ok(t, err)
	for _, file := range files {
		table := strings.TrimSuffix(filepath.Base(file), ".txt")
		for i, g := range parse(t, file) {
			t.Run(table+"/"+g.name, func(t *testing.T) {
				dir := fmt.Sprintf("%s-%d", table, i)
				ok(t, os.Mkdir(filepath.Join(native.root, dir), 0o755), os.Mkdir(filepath.Join(mounted.root, dir), 0o755))
				g.both(t, dir, native, mounted)
			})
		}
	}
}

// TestPosixReadOnly does the same where nothing may be changed: with the profile for data sets, and the local disk mounted read-only.
func TestPosixReadOnly(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("only root runs programs as somebody else, and mounts a directory read-only")
	}
	c := cluster(t)
	disk, writable := t.TempDir(), mount(t, c, Options{})
	for _, dir := range []string{disk, writable} {
		put(t, dir+"/f", "text")
		ok(t, os.Chmod(dir, 0o755), os.Mkdir(dir+"/d", 0o755), os.Symlink("f", dir+"/s"))
	}
	view := t.TempDir()
	if err := unix.Mount(disk, view, "", unix.MS_BIND, ""); err != nil {
		t.Skipf("this machine does not let us mount: %v", err)
	}
	t.Cleanup(func() { ok(t, unix.Unmount(view, 0)) })
	ok(t, unix.Mount("", view, "", unix.MS_BIND|unix.MS_REMOUNT|unix.MS_RDONLY, ""))
	native := reachable(t, "the local disk", view)
	mounted := reachable(t, "the mount", mount(t, c, Options{AllowOther: true, Profile: Dataset}))
	for _, g := range parse(t, "testdata/posix/readonly/all.txt") {
		t.Run(g.name, func(t *testing.T) { g.both(t, "", native, mounted) })
	}
}
