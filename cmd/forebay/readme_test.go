//go:build e2e && linux

package main

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/host/hosttest"
	"github.com/forebay/forebay/system/testenv"
)

// codeBlocks returns the contents of a document's code blocks in the given language.
func codeBlocks(t *testing.T, path, language string) (blocks []string) {
	t.Helper()
	text, err := os.ReadFile(path)
	must(t, err)

	for _, match := range regexp.MustCompile("(?s)```"+language+"\n(.*?)```").FindAllStringSubmatch(string(text), -1) {
		blocks = append(blocks, match[1])
	}
	if len(blocks) == 0 {
		t.Fatalf("%s has no %s blocks", path, language)
	}
	return blocks
}

// shell is one bash process, which keeps its variables and jobs from command to command.
type shell struct {
	t     *testing.T
	in    io.Writer
	log   *process
	steps int
}

// shell starts a shell in dir, which it creates. The shell exits at the first command that fails.
func (m *machine) shell(dir string) *shell {
	m.t.Helper()
	log, err := os.CreateTemp(m.t.TempDir(), "output")
	must(m.t, err)
	defer log.Close()

	cmd := m.command(m.t.Context(), fmt.Sprintf("mkdir -p %[1]s; cd %[1]s; exec bash -e -o pipefail", dir))
	cmd.Stdout = log
	cmd.Stderr = log
	in, err := cmd.StdinPipe()
	must(m.t, err)
	must(m.t, cmd.Start())
	m.t.Cleanup(func() { _ = cmd.Wait() }) // The end of the test's context kills it.

	s := &shell{t: m.t, in: in, log: &process{Cmd: cmd, t: m.t, log: log.Name()}}
	s.run("trap 'echo THE SHELL HAS EXITED' EXIT")
	return s
}

// run runs commands that must succeed, and returns their output.
func (s *shell) run(commands string) (out string) {
	s.t.Helper()
	before := len(s.log.output())
	s.steps++
	marker := fmt.Sprintf("step %d is done\n", s.steps)
	_, err := fmt.Fprintf(s.in, "%s\necho %s", commands, marker)
	must(s.t, err)

	testenv.UntilWithin(s.t, commandTimeout, commands, func() bool {
		out = s.log.output()[before:]
		if strings.Contains(out, "THE SHELL HAS EXITED") {
			s.t.Fatalf("%s failed:\n%s", commands, out)
		}
		return strings.Contains(out, marker)
	})
	return strings.Replace(out, marker, "", 1)
}

// variable matches the parts of a document's output that differ between machines.
var variable = regexp.MustCompile(`sha256:[0-9a-f]{64}|-[0-9a-f]{16}-|[0-9.]+([KMGT]i)?B|[0-9.]+`)

// normalize removes what differs between machines from a command's output, with the widths of
// columns.
func (r *reader) normalize(output string) string {
	output = r.accounts.ReplaceAllString(variable.ReplaceAllString(output, "N"), "USER")
	return strings.Join(strings.Fields(output), " ")
}

// reader is an ordinary user who types the console blocks of a document into a shell.
type reader struct {
	*machine
	sh    *shell
	store string // the address of `forebay-lab store`
	// accounts matches the document's user, and the reader's user and group.
	accounts *regexp.Regexp
}

// newReader returns a reader on whose machine forebay-lab and go are installed.
func newReader(t *testing.T) *reader {
	t.Helper()
	port, err := hosttest.FreePorts(1)
	must(t, err)
	goRoot, err := exec.Command("go", "env", "GOROOT").Output()
	must(t, err)

	// The originals may be in a directory that only root can enter.
	m := newMachine(t, ordinaryUser)
	m.as(root).ok(fmt.Sprintf(`cd ../bin; mkdir goroot; mount --bind %q goroot; ln -s goroot/bin/go .
		touch forebay-lab; mount --bind %q forebay-lab`, strings.TrimSpace(string(goRoot)), testenv.Lab(t)))

	// Go's telemetry would start a process that outlives the command.
	m = m.with("GOROOT=" + filepath.Join(m.dir, "../bin/goroot"))
	m.ok("go telemetry off")
	accounts := regexp.MustCompile(`\b(ana|` + m.ok(`echo -n "$(id -un)|$(id -gn)"`) + `)\b`)
	return &reader{machine: m, sh: m.shell("."), store: fmt.Sprint("127.0.0.1:", port), accounts: accounts}
}

// step is a command of a document, with the output that the document shows.
type step struct{ line, want string }

// steps returns the commands in console blocks. Only /tmp, the home directory and the port of the
// store are replaced, so that tests can run side by side.
func (r *reader) steps(blocks []string) (steps []step) {
	local := strings.NewReplacer("/tmp/", r.dir+"/", "/home/ana", r.dir, "127.0.0.1:19900", r.store,
		"forebay-lab store", "forebay-lab store --listen "+r.store)
	for _, text := range strings.Split("\n"+local.Replace(strings.Join(blocks, "")), "\n$ ")[1:] {
		line, want, _ := strings.Cut(strings.TrimSpace(text), "\n")
		steps = append(steps, step{line, want})
	}
	return steps
}

// enter runs a step, which must succeed and print what the document shows, apart from numbers.
func (r *reader) enter(s step) {
	r.t.Helper()
	got := strings.TrimSpace(r.sh.run(s.line))
	switch {
	case strings.HasSuffix(s.line, "&"):
		testenv.Until(r.t, "it prints "+s.want, func() bool { return strings.Contains(r.sh.log.output(), s.want) })
	case strings.HasPrefix(s.line, "kill"): // The job prints what it likes.
	case r.normalize(got) != r.normalize(s.want):
		r.t.Fatalf("%s prints:\n%s\nThe document has:\n%s", s.line, got, s.want)
	}
}

// finish waits for the shell's jobs, and checks that nothing is mounted.
func (r *reader) finish() {
	r.t.Helper()
	r.sh.run("wait; trap - EXIT")
	r.fails("grep fuse.forebay /proc/self/mounts")
}

// TestQuickStart follows the README's quick start. It also checks that only the first read fetches
// the files.
func TestQuickStart(t *testing.T) {
	t.Parallel()
	r := newReader(t)
	blocks := codeBlocks(t, "../../README.md", "console")[1:] // TestHuggingFaceQuickStart runs the first.

	var fetched []int64 // the bytes that each timed read got from the store
	for _, s := range r.steps(blocks) {
		if !strings.HasPrefix(s.line, "time ") {
			r.enter(s)
			continue
		}

		before := bytesSent(t, r.store)
		r.enter(s)
		fetched = append(fetched, bytesSent(t, r.store)-before)
		r.ok("diff -r data store/buckets/data")
	}

	// Listings may be repeated, but they are small.
	if len(fetched) != 2 || fetched[0] < 1<<20 || fetched[1] > fetched[0]/10 {
		t.Errorf("the reads got %v bytes from the store, want the files only in the first of two", fetched)
	}

	r.finish()
}

// TestReproducibleTraining follows that guide, on the bucket of the quick start.
func TestReproducibleTraining(t *testing.T) {
	t.Parallel()
	r := newReader(t)
	startStore := codeBlocks(t, "../../README.md", "console")[1]
	guide := codeBlocks(t, "../../docs/guide/reproducible-training.md", "console")
	for _, s := range r.steps(append([]string{startStore}, guide...)) {
		r.enter(s)
	}

	if out := r.sh.run("forebay snapshot create s3://data all 2>&1 || true"); !strings.Contains(out, "no ETag") {
		t.Errorf("the snapshot of files that were put into the server's directory prints:\n%s", out)
	}

	r.sh.run("kill %1")
	r.finish()
}

// bytesSent returns the bytes that `forebay-lab store` has sent.
func bytesSent(t *testing.T, address string) int64 {
	t.Helper()
	response, err := http.Get("http://" + address + "/_proxy/counts")
	must(t, err)
	defer response.Body.Close()

	var counts struct{ ReadBytes int64 }
	must(t, json.NewDecoder(response.Body).Decode(&counts))
	return counts.ReadBytes
}

// TestThreeMachines follows the tutorial. Its machines are three directories and three loopback
// addresses.
func TestThreeMachines(t *testing.T) {
	t.Parallel()
	b := newBucket(t)
	for i := range 20 {
		b.put(fmt.Sprint("files/", i), "a line\n")
	}

	m := newMachine(t, ordinaryUser).with(b.variables()...)
	m = m.with("USER=" + strings.TrimSpace(m.ok("id -un")))
	shells := map[string]*shell{}
	var hosts string
	for i, name := range []string{"m1", "m2", "m3"} {
		hosts += fmt.Sprintf("127.%d.%d.%d %s\n", 1+m.namespace>>8%250, m.namespace%256, i+1, name)
		shells[name] = m.with("TMPDIR="+filepath.Join(m.dir, name), "FOREBAY_MASTER_HTTP_ADDRESS="+name+":19999",
			"FOREBAY_WORKER_HTTP_ADDRESS="+name+":30000").shell(name)
		shells[name].run(fmt.Sprintf(`hostname() { echo %s; }; scp() { cp -r $2 ../${3/://}; }`, name))
	}
	m.as(root).ok(fmt.Sprintf("echo '%s' > hosts; mount --bind hosts /etc/hosts", hosts))

	var out string
	for _, block := range codeBlocks(t, "../../docs/guide/three-machines.md", "sh") {
		heading, commands, _ := strings.Cut(block, "\n")
		gets := b.gets.Load()
		for _, name := range regexp.MustCompile(`m\d`).FindAllString(heading, -1) {
			out = shells[name].run(strings.ReplaceAll(commands, "address=:", "address="+name+":"))
		}

		if strings.Contains(commands, "grep") && !strings.HasPrefix(out, "20\n") {
			t.Fatalf("%s does not count 20 lines:\n%s", block, out)
		}
		if heading == "# On m2 and m3" && b.gets.Load() != gets {
			t.Errorf("the other machines sent %d GETs", b.gets.Load()-gets)
		}

		if strings.Contains(commands, "admin report") {
			testenv.Until(t, "three workers are live", func() bool {
				return strings.Count(shells["m1"].run("forebay --certs certs/admin/ops admin report"), " live") == 3
			})
		}
	}

	// The mount supplies its certificates and its root.
	if listed := shells["m1"].run("forebay fs ls data"); !strings.Contains(listed, "/data/greeting") {
		t.Errorf("a local path lists:\n%s", listed)
	}

	if out != "hello\n" {
		t.Errorf("the last step prints %q", out)
	}
	b.has("greeting", "hello\n")
}
