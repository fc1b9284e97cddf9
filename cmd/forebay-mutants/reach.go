package main

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

const module = "github.com/forebay/forebay/"

// lines is a range of lines in a file, including both ends.
type lines struct {
	file        string
	first, last int
}

func (a lines) overlaps(b lines) bool {
	return a.file == b.file && a.first <= b.last && b.first <= a.last
}

// site is the place in the unchanged code that an edit changes.
type site struct {
	line     lines // the first line that differs
	function lines // the zero value for a change outside of functions
}

// sites returns the places that m changes, other than imports.
func (m *mutant) sites(read func(file string) (string, error)) (all []site, _ error) {
	for _, e := range m.edits {
		source, err := read(e.file)
		if err != nil {
			return nil, err
		}

		files := token.NewFileSet()
		parsed, err := parser.ParseFile(files, e.file, source, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}

		offset, found := firstDifference(source, e.find, e.replace)
		if !found { // The edit changes what an earlier one has written.
			continue
		}

		n := 1 + strings.Count(source[:offset], "\n")
		s := site{line: lines{e.file, n, n}}
		isImport := false
		for _, d := range parsed.Decls {
			span := lines{e.file, files.Position(d.Pos()).Line, files.Position(d.End()).Line}
			if !span.overlaps(s.line) {
				continue
			}

			switch d := d.(type) {
			case *ast.FuncDecl:
				s.function = span
			case *ast.GenDecl:
				isImport = d.Tok == token.IMPORT
			}
		}

		if !isImport {
			all = append(all, s)
		}
	}
	return all, nil
}

// coverage has, for each seed from 1, the blocks of the mutated files that it executes in the
// unchanged code.
type coverage [][]lines

func (c coverage) executes(seed int, target lines) bool {
	return slices.ContainsFunc(c[seed-1], target.overlaps)
}

// seedsFor returns the seeds that a mutant can affect, and counts those that execute a line that it
// changes. Simulations are deterministic, so a seed that calls none of the changed functions runs
// exactly as without the mutant.
func (c coverage) seedsFor(sites []site) (seeds []int, reachedBy int) {
	for seed := 1; seed <= len(c); seed++ {
		affected := func(s site) bool { return s.function == lines{} || c.executes(seed, s.function) }
		if slices.ContainsFunc(sites, affected) {
			seeds = append(seeds, seed)
		}
		if slices.ContainsFunc(sites, func(s site) bool { return c.executes(seed, s.line) }) {
			reachedBy++
		}
	}
	return seeds, reachedBy
}

// buildCovering builds the unchanged sweeper with coverage of the given files.
func buildCovering(ctx context.Context, root string, files []string, binary string) error {
	packages := []string{sweeperPackage} // Without the main package, the process writes no data.
	for _, f := range files {
		packages = append(packages, "./"+filepath.Dir(f))
	}

	slices.Sort(packages)
	args := []string{"build", "-cover", "-coverpkg=" + strings.Join(slices.Compact(packages), ","), "-o", binary}
	return goWithOverlay(ctx, root, nil, args, sweeperPackage)
}

// coverSeed runs one seed with a binary from buildCovering, and returns the executed blocks of the
// given files. It fails if the seed does.
func coverSeed(ctx context.Context, binary string, seed int, files []string) ([]lines, error) {
	dir, err := os.MkdirTemp("", "mutants-cover-")
	if err != nil {
		return nil, err
	}
	defer func() { _ = os.RemoveAll(dir) }()

	run := exec.CommandContext(ctx, binary, fmt.Sprint(seed))
	run.Env = append(os.Environ(), "GOCOVERDIR="+dir)
	if text, err := run.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("the unchanged tree fails seed %d, so fix that first: %w: %.300s", seed, err, text)
	}

	profile := filepath.Join(dir, "profile")
	convert := exec.CommandContext(ctx, "go", "tool", "covdata", "textfmt", "-i="+dir, "-o="+profile)
	if text, err := convert.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("read the coverage of seed %d: %w: %s", seed, err, text)
	}

	text, err := os.ReadFile(profile)
	return executedBlocks(text, files), err
}

// executedBlocks parses a coverage profile, whose lines are "file:1.2,3.4 statements count".
func executedBlocks(profile []byte, files []string) (blocks []lines) {
	for scanner := bufio.NewScanner(bytes.NewReader(profile)); scanner.Scan(); {
		file, rest, _ := strings.Cut(strings.TrimPrefix(scanner.Text(), module), ":")
		i, wanted := slices.BinarySearch(files, file)
		if !wanted || strings.HasSuffix(rest, " 0") {
			continue
		}

		b := lines{file: files[i]}
		var column int
		if _, err := fmt.Sscanf(rest, "%d.%d,%d", &b.first, &column, &b.last); err == nil {
			blocks = append(blocks, b)
		}
	}
	return blocks
}
