// Command realtime checks that the tests without a build tag, which make test runs, do not depend
// on the machine's speed or state:
//
//   - They use the clock and the network only in virtual time: see testenv.Virtual.
//   - They bind no real port, start no process and mount nothing, except for one smoke test.
//
// It follows references from each test through test files and test support packages. It does not
// follow them into production code, whose ways to the machine are listed in rules.go.
//
// Usage, from the root of the repository:
//
//	realtime [DIR...]
package main

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

func main() {
	roots := os.Args[1:]
	if len(roots) == 0 {
		roots = []string{"."}
	}

	problems, err := check(roots)
	if err != nil {
		fmt.Fprintln(os.Stderr, "realtime:", err)
		os.Exit(1)
	}

	for _, p := range problems {
		fmt.Println(p)
	}
	if len(problems) > 0 {
		fmt.Fprintf(os.Stderr, "realtime: %d problems: see \"Tests\" in CONTRIBUTING.md\n", len(problems))
		os.Exit(1)
	}
}

// check returns one line for each offending test in or below the directories.
func check(roots []string) (problems []string, err error) {
	p := newProgram()
	visit := func(dir string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.IsDir() {
			return err
		}
		if name := filepath.Base(dir); name == "testdata" || (name != "." && strings.HasPrefix(name, ".")) {
			return filepath.SkipDir
		}

		tests, err := p.loadTests(filepath.Clean(dir))
		for _, test := range tests {
			if problem := p.checkTest(test); problem != "" {
				problems = append(problems, problem)
			}
		}
		return err
	}

	for _, root := range roots {
		if err := filepath.WalkDir(root, visit); err != nil {
			return nil, err
		}
	}
	return problems, nil
}
