package system

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

// forbidden lists, by import path, the functions that production code must replace with package
// host. "*" means all functions.
var forbidden = map[string][]string{
	"time": {"Now", "Sleep", "After", "AfterFunc", "NewTimer", "NewTicker", "Tick", "Since", "Until"},
	"context": {
		"WithTimeout", "WithDeadline", "WithTimeoutCause", "WithDeadlineCause", "WithCancel",
		"WithCancelCause", "AfterFunc",
	},
	"math/rand": {"*"},
	"math/rand/v2": {
		"Int", "IntN", "Int64", "Int64N", "Uint32", "Uint64", "Uint64N", "Float64", "Perm", "Shuffle", "N",
	},
	"crypto/rand": {"*"},
	"net":         {"Listen", "Dial", "DialTimeout"},
	"os": {
		"Open", "OpenFile", "Create", "ReadFile", "WriteFile", "Remove", "RemoveAll", "Rename", "Mkdir", "MkdirAll",
		"ReadDir", "Stat", "Exit",
	},
	"sync": {"NewCond"},

	module + "system/host/sockets": {"*"},
}

// exempt lists the packages and files that may bypass package host, with the reason.
var exempt = map[string]string{
	"system/host":          "it implements the interface",
	"system/host/trust":    "it checks the real disk before the interface is used",
	"system/host/textfile": "it reads the files that users name",
	"system/host/disk":     "it implements the interface",
	"system/host/sockets":  "it implements the interface",
	"system/journal/raftjournal": "hashicorp/raft uses its own clock, goroutines and network; the simulator " +
		"replaces it",
	"system/ufs/local":               "it wraps the local file system",
	"system/ufs/s3":                  "it wraps minio-go, which manages its own connections",
	"system/ufs/objectstore/http.go": "it creates the HTTP transports of the drivers",
	"system/ufs/azure":               "it wraps Microsoft's SDK",
	"system/ufs/gcs":                 "it wraps Google's client",
	"system/ufs/swift":               "it wraps ncw/swift",
	"system/ufs/hf":                  "it uses net/http, and reads the user's token file",
	"system/ufs/hdfs":                "it wraps colinmarc/hdfs",
	"system/ufs/drivers":             "it reads the files that the options of those drivers refer to",
	"fuse":                           "it connects a file system to the real kernel",
	"fuse/control":                   "it finds real mounts, and talks to their processes",
	"fuse/csi":                       "it runs real mounts",
	"fuse/supervisor":                "it runs real processes",
	"fuse/internal/server":           "it serves the real kernel",
	"fuse/internal/mountpoint":       "it examines real mounts",
	"fuse/internal/passthrough":      "it registers real files with the kernel",
	"fuse/internal/identity":         "it looks up this machine's users and processes",
	"fuse/internal/descriptors":      "it reads the descriptors of real processes",
	"fuse/internal/signals":          "it reads the signals of real processes",
	"fuse/internal/interrupt":        "it watches the signals of real processes",
	"system/gateway":                 "it serves HTTP with outside libraries, on top of the public client",
	"system/security/transport":      "it secures real connections, which the simulator replaces",
	"system/rpc/inprocess":           "it stands for real connections, which the simulator replaces",
	"system/security/pki":            "it creates real keys and certificate files",
	"system/security/oidc":           "it wraps go-oidc",
	"system/config":                  "configuration is read from files and the environment before there is a host",
	"system/metrics":                 "its HTTP server is not simulated",
	"system/proto":                   "generated",
	"system/node":                    "it handles signals, lock files and HTTP for real processes",
}

func isExempt(pkg string) bool {
	for p := range exempt {
		if pkg == p || ((p == "fuse/csi" || p == "system/gateway") && strings.HasPrefix(pkg, p+"/")) {
			return true
		}
	}
	return false
}

// testOnly reports whether a package's name marks it as test support.
func testOnly(pkg string) bool {
	for part := range strings.SplitSeq(pkg, "/") {
		if strings.HasSuffix(part, "test") || strings.HasPrefix(part, "test") {
			return true
		}
	}
	return false
}

// TestSeam checks that production code uses package host for time, goroutines, randomness, network
// and disk.
func TestSeam(t *testing.T) {
	files := 0
	for _, root := range []string{".", "../fuse"} {
		_ = filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
			if err != nil {
				return nil // The directory does not exist.
			}

			pkg := strings.TrimPrefix(filepath.ToSlash(filepath.Join("system", filepath.Dir(path))), "../")
			if d.IsDir() || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") ||
				isExempt(pkg) || isExempt(pkg+"/"+d.Name()) || testOnly(pkg) {
				return nil
			}

			files++
			src, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
			if err != nil {
				t.Error(err)
				return nil
			}

			for _, fault := range hostBypasses(src) {
				t.Errorf("%s: %s: take it from system/host", path, fault)
			}
			return nil
		})
	}

	if files < 30 {
		t.Fatalf("only %d files looked at: the walk is broken", files)
	}
}

// hostBypasses lists the statements and calls in f that bypass package host.
func hostBypasses(f *ast.File) []string {
	names := map[string]string{} // local name -> import path
	for _, spec := range f.Imports {
		path, err := strconv.Unquote(spec.Path.Value)
		if err != nil {
			continue
		}

		name := path[strings.LastIndexByte(path, '/')+1:]
		if path == "math/rand/v2" {
			name = "rand"
		}
		if spec.Name != nil {
			name = spec.Name.Name
		}
		names[name] = path
	}

	var faults []string
	ast.Inspect(f, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.GoStmt:
			faults = append(faults, "a bare go statement")
		case *ast.SelectStmt:
			faults = append(faults, "a select statement")
		case *ast.SelectorExpr:
			if id, ok := n.X.(*ast.Ident); ok && refuses(names[id.Name], n.Sel.Name) {
				faults = append(faults, fmt.Sprintf("%s.%s", id.Name, n.Sel.Name))
			}
		}
		return true
	})
	return faults
}

func refuses(path, name string) bool {
	for _, f := range forbidden[path] {
		if f == name || f == "*" {
			return true
		}
	}
	return false
}

// TestHostBypasses checks that each kind of bypass is detected.
func TestHostBypasses(t *testing.T) {
	const source = `package p
import ("context"; "time"; clock "time"; "math/rand/v2"; "os")
func f(c chan int) {
	go f(c)
	select { case <-c: default: }
	_ = time.Now()
	clock.Sleep(1)
	context.WithTimeout(nil, 1)
	_ = rand.IntN(3)
	os.Open("x")
	_ = rand.New(nil)
	_ = time.Second
}`

	f, err := parser.ParseFile(token.NewFileSet(), "p.go", source, 0)
	if err != nil {
		t.Fatal(err)
	}

	if got := hostBypasses(f); len(got) != 7 {
		t.Errorf("found %d of 7 bypasses: %q", len(got), got)
	}
}
