package main

import (
	"fmt"
	"go/ast"
	"slices"
	"strings"
)

// smokeTest is the one test that may use the machine.
const smokeTest = "system/node/testcluster/smoke_test.go"

// virtualTime lists the functions that run their arguments in virtual time. So does a function that
// is given one of them, as a conformance suite is.
var virtualTime = []string{
	"system/testenv.Virtual", "system/testenv.RunVirtual", "testing/synctest.Test",
	"system/journal/journaltest.Run", "system/master/inodestore/inodestoretest.Run",
}

// clock lists what uses the real clock or network, unless it is called in virtual time.
var clock = []string{
	"time.Now", "time.Since", "time.Until", "time.Sleep", "time.After", "time.AfterFunc", "time.NewTimer",
	"time.NewTicker", "time.Tick",
	"context.WithTimeout", "context.WithDeadline", "context.WithTimeoutCause", "context.WithDeadlineCause",
	"system/host/sockets.Listen", "system/host/sockets.Dial", "system/host/sockets.DialTimeout",
	"system/host/hosttest.FreePorts",

	// These are the real host, and the functions that create one.
	"system/host.NewReal", "system/client.New", "cmd/forebay/cli.Main",
}

// network lists what uses the kernel's sockets, even in virtual time.
var network = []string{
	"net.Listen", "net.ListenPacket", "net.ListenTCP", "net.ListenUnix", "net.ListenConfig",
	"net.Dial", "net.DialTimeout", "net.DialTCP", "net.DialUnix", "net.Dialer",
	"crypto/tls.Listen", "crypto/tls.Dial",
	"net/http.Get", "net/http.Post", "net/http.DefaultClient",
	"net/http/httptest.NewServer", "net/http/httptest.NewTLSServer", "net/http/httptest.NewUnstartedServer",
}

// machine lists what uses processes or mounts.
var machine = []string{
	"os/exec.Command", "os/exec.CommandContext", "os.StartProcess",
	"syscall.Mount", "golang.org/x/sys/unix.Mount", "system/testenv.NeedFUSE", "fuse.Mount",
}

var rules = []struct {
	names                []string
	allowedInVirtualTime bool
	remedy               string
}{
	{machine, false, "give it the build tag e2e"},
	{network, false, "use package sockets, testenv.NewHTTPServer or testenv.HTTPClient within testenv.Virtual"},
	{clock, true, "run it with testenv.Virtual"},
}

// checkTest describes a test's first offense, if it has one.
func (p *program) checkTest(test *ast.FuncDecl) string {
	at := p.files.Position(test.Pos())
	if at.Filename == smokeTest {
		return ""
	}

	for _, rule := range rules {
		if path := p.search(test, rule.names, rule.allowedInVirtualTime, map[ast.Node]bool{}); path != nil {
			return fmt.Sprintf("%s:%d: %s uses %s: %s",
				at.Filename, at.Line, test.Name, strings.Join(path, " > "), rule.remedy)
		}
	}
	return ""
}

// search returns a chain of references from root to one of targets, or nil. With skipVirtual, it
// ignores code that runs in virtual time.
func (p *program) search(root ast.Node, targets []string, skipVirtual bool, seen map[ast.Node]bool) (path []string) {
	seen[root] = true
	ast.Inspect(root, func(n ast.Node) bool {
		if call, ok := n.(*ast.CallExpr); path != nil || (ok && skipVirtual && p.entersVirtualTime(call)) {
			return false
		}

		if loop, ok := n.(*ast.RangeStmt); ok && skipVirtual && p.isVirtualTable(loop) {
			return false
		}

		object, name := p.resolve(n)
		switch {
		case slices.Contains(targets, name):
			path = []string{name}
		case slices.Contains(clock, name) || slices.Contains(virtualTime, name):
			// Its use of the kernel's sockets depends on the caller's clock.
		case object != nil && p.bodies[object.Pos()] != nil && !seen[p.bodies[object.Pos()]]:
			if rest := p.search(p.bodies[object.Pos()], targets, skipVirtual, seen); rest != nil {
				path = append([]string{object.Name()}, rest...)
			}
		}
		return true
	})
	return path
}

// isVirtualTable reports whether a loop over a literal table does nothing but enter virtual time.
// The functions in the table then run there.
func (p *program) isVirtualTable(loop *ast.RangeStmt) bool {
	if _, isLiteral := loop.X.(*ast.CompositeLit); !isLiteral || len(loop.Body.List) != 1 {
		return false
	}

	statement, ok := loop.Body.List[0].(*ast.ExprStmt)
	if !ok {
		return false
	}
	call, ok := statement.X.(*ast.CallExpr)
	return ok && p.entersVirtualTime(call)
}

func (p *program) entersVirtualTime(call *ast.CallExpr) bool {
	return slices.ContainsFunc(append([]ast.Expr{call.Fun}, call.Args...), func(e ast.Expr) bool {
		_, name := p.resolve(e)
		return slices.Contains(virtualTime, name)
	})
}
