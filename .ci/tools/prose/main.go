// Command prose checks the writing rules that golangci-lint cannot: no tracked file uses a retired
// word, in text, identifiers or its name, and comments are wrapped at 100 columns.
//
// Usage, from the root of the repository:
//
//	prose [PATH...]
package main

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"unicode/utf8"
)

const (
	wordList       = ".ci/retired-words.txt"
	commentColumns = 100
	tabColumns     = 4
)

// exempt matches the files that are not checked: recorded results, generated code, fuzz inputs, and
// the files that must mention the retired words.
var exempt = regexp.MustCompile(`^results/.*/|\.pb\.go$|testdata/fuzz/|go\.(mod|sum)$|^\.ci/(tools/prose/|retired)`)

func main() {
	problems, err := run(os.Args[1:])
	if err != nil {
		fmt.Fprintln(os.Stderr, "prose:", err)
		os.Exit(2)
	}

	for _, p := range problems {
		fmt.Println(p)
	}

	if len(problems) > 0 {
		os.Exit(1)
	}
}

func run(paths []string) (problems []string, err error) {
	list, err := os.ReadFile(wordList)
	if err != nil {
		return nil, err
	}

	retired, err := parseWords(string(list))
	if err != nil {
		return nil, err
	}

	args := append([]string{"ls-files", "-z", "--cached", "--others", "--exclude-standard", "--"}, paths...)
	names, err := exec.Command("git", args...).Output()
	if err != nil {
		return nil, fmt.Errorf("listing files with git: %w", err)
	}

	for name := range strings.SplitSeq(strings.TrimSuffix(string(names), "\x00"), "\x00") {
		text, err := os.ReadFile(name)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		if err == nil && !exempt.MatchString(name) && !bytes.Contains(text, []byte{0}) {
			problems = append(problems, check(name, string(text), retired)...)
		}
	}
	return problems, nil
}

// parseWords maps each retired word or phrase to its replacement. Lines have the form
// "word, word: replacement".
func parseWords(list string) (map[string]string, error) {
	retired := map[string]string{}
	for line := range strings.Lines(list) {
		line = strings.TrimSpace(line)
		if line == "" || line[0] == '#' {
			continue
		}

		old, replacement, ok := strings.Cut(line, ": ")
		if !ok {
			return nil, fmt.Errorf("%s: %q: want \"word, word: replacement\"", wordList, line)
		}

		for word := range strings.SplitSeq(old, ", ") {
			retired[word] = replacement
		}
	}
	return retired, nil
}

var (
	// word splits text and camel-case identifiers into words.
	word = regexp.MustCompile(`[A-Z]?[a-z]+|[A-Z]+\b`)
	// properName matches external names that contain a retired word and are allowed anyway.
	properName = regexp.MustCompile("ZooKeeper|SessionTicketsDisabled|[\"`]nobody[\"`]|Promise(\\(|\\.all)")
)

// check returns the problems of one file. It checks the file's name too, and reports that as line
// 0.
func check(name, text string, retired map[string]string) (problems []string) {
	code := strings.HasSuffix(name, ".go") || strings.HasSuffix(name, ".proto")
	for n, line := range strings.Split(name+"\n"+text, "\n") {
		words := word.FindAllString(properName.ReplaceAllString(line, ""), -1)
		for i := range words {
			for j := i + 1; j <= min(i+3, len(words)); j++ {
				phrase := strings.ToLower(strings.Join(words[i:j], " "))
				if replacement, ok := retired[phrase]; ok {
					problems = append(problems,
						fmt.Sprintf("%s:%d: %q is retired; use: %s", name, n, phrase, replacement))
				}
			}
		}

		columns := utf8.RuneCountInString(line) + (tabColumns-1)*strings.Count(line, "\t")
		if code && columns > commentColumns && strings.HasPrefix(strings.TrimSpace(line), "// ") {
			problems = append(problems, fmt.Sprintf("%s:%d: wrap the comment at %d columns", name, n, commentColumns))
		}
	}
	return problems
}
