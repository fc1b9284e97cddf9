// Command manuals writes the manual pages and shell completions of forebay to a directory, for the
// release's archives and packages.
//
// Usage:
//
//	manuals DIR VERSION
package main

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"

	"github.com/forebay/forebay/cmd/forebay/cli"
)

func main() {
	if len(os.Args) != 3 {
		fmt.Fprintln(os.Stderr, "usage: manuals DIR VERSION")
		os.Exit(2)
	}
	if err := generate(os.Args[1], os.Args[2]); err != nil {
		fmt.Fprintln(os.Stderr, "manuals:", err)
		os.Exit(1)
	}
}

// generate replaces the subdirectories man and completions of dir.
func generate(dir, version string) error {
	man, completions := filepath.Join(dir, "man"), filepath.Join(dir, "completions")
	for _, d := range []string{man, completions} {
		if err := errors.Join(os.RemoveAll(d), os.MkdirAll(d, 0o755)); err != nil {
			return err
		}
	}

	root := cli.Commands()
	root.InitDefaultCompletionCmd()

	return errors.Join(
		root.GenBashCompletionFileV2(filepath.Join(completions, "forebay.bash"), true),
		root.GenZshCompletionFile(filepath.Join(completions, "_forebay")),
		root.GenFishCompletionFile(filepath.Join(completions, "forebay.fish"), true),
		writePages(man, root, version))
}

// writePages writes the compressed pages of a command and its subcommands.
func writePages(dir string, cmd *cobra.Command, version string) error {
	for _, sub := range cmd.Commands() {
		if sub.IsAvailableCommand() || sub.IsAdditionalHelpTopicCommand() {
			if err := writePages(dir, sub, version); err != nil {
				return err
			}
		}
	}

	cmd.Long = markdown(cmd.Long)
	cmd.DisableAutoGenTag = true
	var roff, page bytes.Buffer
	header := &doc.GenManHeader{Section: "1", Source: "Forebay " + version, Manual: "Forebay Manual"}
	if err := doc.GenMan(cmd, header, &roff); err != nil {
		return err
	}

	w := gzip.NewWriter(&page)
	_, err := w.Write(flagDescription.ReplaceAll(roff.Bytes(), []byte(".RS 4\n$1\n.RE")))
	if err := errors.Join(err, w.Close()); err != nil {
		return err
	}

	name := strings.ReplaceAll(cmd.CommandPath(), " ", "-") + ".1.gz"
	return os.WriteFile(filepath.Join(dir, name), page.Bytes(), 0o644)
}

// flagDescription matches the line after a flag's name, which groff would join with that name.
var flagDescription = regexp.MustCompile(`(?m)^\t(.*)$`)

var markup = strings.NewReplacer(`\`, `\\`, "*", `\*`, "_", `\_`, "<", `\<`, "[", `\[`)

// markdown converts a help text to the Markdown that cobra expects. A paragraph with indented
// lines, such as a table, keeps its layout.
func markdown(help string) string {
	paragraphs := strings.Split(help, "\n\n")
	for i, p := range paragraphs {
		if strings.Contains("\n"+p, "\n  ") {
			paragraphs[i] = "```\n" + p + "\n```"
		} else {
			paragraphs[i] = markup.Replace(p)
		}
	}
	return strings.Join(paragraphs, "\n\n")
}
