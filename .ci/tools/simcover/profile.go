package main

import (
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
)

// coverage maps package paths, relative to the module, to their statement counts.
type coverage map[string]statements

// statements holds a package's total and executed statement counts.
type statements struct{ all, executed int }

func (s statements) percent() float64 { return 100 * float64(s.executed) / float64(max(s.all, 1)) }

// parseProfile parses lines of the form "file:from,to statements count". A block that appears twice
// is counted once, as executed if either line says so.
func parseProfile(text string) (coverage, error) {
	type block struct {
		statements int
		executed   bool
	}
	blocks := map[string]block{}
	for line := range strings.Lines(text) {
		fields := strings.Fields(line)
		if len(fields) == 0 || fields[0] == "mode:" {
			continue
		}
		if len(fields) != 3 {
			return nil, fmt.Errorf("profile: line %q: want a position and two numbers", line)
		}

		n, err := strconv.Atoi(fields[1])
		count, err2 := strconv.ParseUint(fields[2], 10, 64)
		if err != nil || err2 != nil || !strings.HasPrefix(fields[0], module) {
			return nil, fmt.Errorf("profile: line %q: want a position in this module and two numbers", line)
		}
		blocks[fields[0]] = block{n, count > 0 || blocks[fields[0]].executed}
	}

	c := coverage{}
	for position, b := range blocks {
		file, _, _ := strings.Cut(strings.TrimPrefix(position, module), ":")
		if strings.HasPrefix(file, "cmd/") || strings.HasSuffix(file, ".pb.go") {
			continue
		}
		s := c[path.Dir(file)]
		s.all += b.statements
		if b.executed {
			s.executed += b.statements
		}
		c[path.Dir(file)] = s
	}
	return c, nil
}

// sum returns the counts for a package and its subpackages.
func (c coverage) sum(group string) (s statements) {
	for name, one := range c {
		if name == group || strings.HasPrefix(name, group+"/") {
			s.all += one.all
			s.executed += one.executed
		}
	}
	return s
}

// report prints the coverage of each package and group, and fails if a group is below minCoverage.
func (c coverage) report(out io.Writer, minCoverage float64) error {
	var idle []string
	t := tabwriter.NewWriter(out, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(t, "statements\texecuted\tpercent\t package")

	for _, name := range slices.Sorted(maps.Keys(c)) {
		if s := c[name]; s.executed > 0 {
			fmt.Fprintf(t, "%d\t%d\t%.1f\t %s\n", s.all, s.executed, s.percent(), name)
		} else {
			idle = append(idle, name)
		}
	}

	_ = t.Flush()
	fmt.Fprintln(out, "never executed:", strings.Join(idle, " "))

	var low []string
	for _, group := range groups {
		s := c.sum(group)
		fmt.Fprintf(out, "%s/...: %d of %d statements, %.1f%%\n", group, s.executed, s.all, s.percent())
		if s.percent() < minCoverage || s.all == 0 {
			low = append(low, fmt.Sprintf("%s (%.1f%%)", group, s.percent()))
		}
	}

	if len(low) > 0 {
		return fmt.Errorf(
			"the simulator executes less than %v%% of the statements in: %s: extend the sweep's workload",
			minCoverage, strings.Join(low, ", "))
	}
	return nil
}
