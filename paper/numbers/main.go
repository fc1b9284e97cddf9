// Command numbers writes the paper's measured numbers as LaTeX macros, so that the text cannot
// disagree with the raw data.
//
//	go run ./paper/numbers results paper
//
// It reads numbers.txt in the paper's directory and writes numbers.tex there. Each line of
// numbers.txt holds a macro's name, an experiment and an expression that uses the methods of
// harness.Numbers, or the functions percent and anomalies:
//
//	KillFirstMs  faults  .Median "failures" "SIGKILL" 0 "gap_ms"
//
// The macro of a ratio includes the multiplication sign, and says so if it is a tie.
package main

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"text/template"

	"github.com/forebay/forebay/bench/harness"
)

func main() {
	if len(os.Args) != 3 {
		fmt.Fprintln(os.Stderr, "usage: numbers RESULTS-DIR PAPER-DIR")
		os.Exit(2)
	}

	macros, err := generate(os.Args[1], filepath.Join(os.Args[2], "numbers.txt"))
	if err == nil {
		err = os.WriteFile(filepath.Join(os.Args[2], "numbers.tex"), []byte(macros), 0o644)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "numbers:", err)
		os.Exit(1)
	}
}

var (
	definition = regexp.MustCompile(`^([A-Za-z]+) +([a-z-]+) +(.+)$`)
	number     = regexp.MustCompile(`^(over )?[0-9][0-9,.]*( times( \(a tie\))?)?$`)
	toLaTeX    = strings.NewReplacer(",", "{,}", " times", `$\times$`)
)

// generate returns the macros that the file defines, with values from the results below root.
func generate(root, file string) (string, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return "", err
	}

	macros := "% Generated from results/ and numbers.txt by `make paper`. Do not edit.\n"
	for i, line := range strings.Split(string(text), "\n") {
		if line == "" || line[0] == '#' {
			continue
		}

		parts := definition.FindStringSubmatch(line)
		if parts == nil {
			return "", fmt.Errorf("%s:%d: want NAME EXPERIMENT EXPRESSION", file, i+1)
		}

		value, err := evaluate(filepath.Join(root, parts[2]), parts[3])
		if err != nil {
			return "", fmt.Errorf("%s:%d: %s: %w", file, i+1, parts[1], err)
		}
		macros += fmt.Sprintf("\\newcommand{\\%s}{%s}\n", parts[1], toLaTeX.Replace(value))
	}
	return macros, nil
}

// evaluate returns the value of an expression on the results in dir.
func evaluate(dir, expression string) (string, error) {
	r, err := harness.Read(dir)
	if err != nil {
		return "", err
	}
	if !r.Manifest.Standard {
		return "", fmt.Errorf("%s is from a quick run or has changed parameters: run the experiment in full", dir)
	}

	t, err := template.New("").Funcs(functions).Parse("{{" + expression + "}}")
	if err != nil {
		return "", err
	}

	var value strings.Builder
	if err := t.Execute(&value, harness.NumbersOf(r)); err != nil {
		return "", err
	}
	for cell := range strings.SplitSeq(value.String(), " & ") {
		if !number.MatchString(cell) {
			return "", fmt.Errorf("the value is %s: see the manifest in %s", &value, dir)
		}
	}
	return value.String(), nil
}
