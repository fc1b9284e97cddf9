package main

import (
	"os"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

const supportSource = `package testenv
import ("os/exec"; "testing"; "time")
func Virtual(t *testing.T, test func(*testing.T)) { time.Sleep(1) }
func RunVirtual(t *testing.T, name string, test func(*testing.T)) {}
func Until() { time.Sleep(1) }
type Server struct{}
func NewServer() *Server { return nil }
func (*Server) Restart() { exec.Command("x") }
`

const testSource = `package p
import (
	"net"
	"testing"
	clock "time"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
)
var shared = host.NewReal()
func wait(*testing.T) { clock.Sleep(1) }
func recurse() { recurse() }
func suite(t *testing.T, run func(*testing.T, string, func(*testing.T))) { run(t, "", wait) }

func TestPure(t *testing.T) { wait := clock.Second; _ = wait; recurse(); testenv.NewServer() }
func TestVirtual(t *testing.T) { testenv.Virtual(t, wait) }
func TestSuite(t *testing.T) { suite(t, testenv.RunVirtual) }
func TestTable(t *testing.T) {
	for name, test := range map[string]func(*testing.T){"": wait} { testenv.RunVirtual(t, name, test) }
}
func BenchmarkClock(*testing.B) { clock.Now() }

func TestHelper(t *testing.T) { t.Run("", wait) }
func TestSupport(t *testing.T) { testenv.Until() }
func TestVariable(t *testing.T) { _ = shared }
func TestBeforeVirtual(t *testing.T) { wait(t); testenv.Virtual(t, wait) }
func TestPort(t *testing.T) { testenv.Virtual(t, func(*testing.T) { net.Listen("", "") }) }
func TestMethod(t *testing.T) { testenv.NewServer().Restart() }
`

func TestCheck(t *testing.T) {
	t.Chdir(t.TempDir())
	const sleeper = "package p_test\nimport \"time\"\nfunc TestSleep(*testing.T) { time.Sleep(1) }\n"
	err := os.CopyFS(".", fstest.MapFS{
		"system/testenv/testenv.go": {Data: []byte(supportSource)},
		"p/p_test.go":               {Data: []byte(testSource)},
		"p/external_test.go":        {Data: []byte(sleeper)},
		"q/e2e_test.go":             {Data: []byte("//go:build e2e\n\n" + sleeper)},
		smokeTest:                   {Data: []byte(sleeper)},
	})
	if err != nil {
		t.Fatal(err)
	}

	problems, err := check([]string{"."})
	if err != nil {
		t.Fatal(err)
	}

	var got []string
	for _, p := range problems {
		got = append(got, strings.Split(p, ": ")[1])
	}

	want := []string{
		"TestHelper uses wait > time.Sleep",
		"TestSupport uses Until > time.Sleep",
		"TestVariable uses shared > system/host.NewReal",
		"TestBeforeVirtual uses wait > time.Sleep",
		"TestPort uses net.Listen",
		"TestMethod uses Restart > os/exec.Command",
		"TestSleep uses time.Sleep",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got:\n%s\nwant:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}
