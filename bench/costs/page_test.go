//go:build e2e

package costs

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

const pagePath = "../../docs/reference/costs.md"

// page is the Markdown page with the tables.
type page struct {
	t     *testing.T
	path  string // absolute
	lines []string
}

func readPage(t *testing.T) *page {
	path, err := filepath.Abs(pagePath)
	if err != nil {
		t.Fatal(err)
	}

	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return &page{t, path, strings.Split(string(text), "\n")}
}

func (p *page) write() {
	if err := os.WriteFile(p.path, []byte(strings.Join(p.lines, "\n")), 0o644); err != nil {
		p.t.Fatal(err)
	}
}

// find returns the line of a row in the table with the given title.
func (p *page) find(table, name string) *string {
	heading := slices.Index(p.lines, "## "+table)
	for i := heading + 1; heading >= 0 && i < len(p.lines) && !strings.HasPrefix(p.lines[i], "#"); i++ {
		if strings.HasPrefix(p.lines[i], "| "+name+" |") {
			return &p.lines[i]
		}
	}

	p.t.Fatalf("%s has no row %q under %q: add it with zeros, and run `make costs`", pagePath, name, table)
	return nil
}

func (p *page) row(table, name string) (values [columns]float64) {
	line := *p.find(table, name)
	cells := strings.Split(strings.Trim(line, "| "), " | ")[1:]
	if len(cells) != len(values) {
		p.t.Fatalf("%s: want %d numbers in %q", pagePath, len(values), line)
	}

	for i, cell := range cells {
		var err error
		values[i], err = strconv.ParseFloat(strings.ReplaceAll(cell, ",", ""), 64)
		if err != nil {
			p.t.Fatalf("%s: %q: %v", pagePath, line, err)
		}
	}
	return values
}

func (p *page) setRow(table, name string, values [columns]float64) {
	line := "| " + name + " |"
	for _, value := range values {
		digits := strconv.Itoa(int(value))
		for at := len(digits) - 3; at > 0; at -= 3 {
			digits = digits[:at] + "," + digits[at:]
		}
		line += " " + digits + " |"
	}
	*p.find(table, name) = line
}
