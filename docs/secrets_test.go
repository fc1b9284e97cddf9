package docs

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// secretArgument matches a secret among a program's arguments, which ps shows to all users. Shell
// builtins, here-strings and the environment are private.
var secretArgument = regexp.MustCompile(
	`(-O|--option|--set|^)[ =]+['"]?[a-z_.]*(secret|secret_key|password|token|account_key|connection_string)=` +
		`|(-H|--header) ['"]Authorization:|curl .*(-u|--user) \S+:|[?&]delegation=|--from-literal` +
		`| (-e|--env|env) \w*(SECRET|TOKEN|PASSWORD)\w*=`)

// TestNoSecretsOnCommandLines checks the guides, the deployment files, and the help texts, which
// the reference repeats.
func TestNoSecretsOnCommandLines(t *testing.T) {
	for _, bad := range []string{"fs mount -O secret_key=S", `curl -H "Authorization: Bearer $T"`, "  auth_token=T"} {
		if !secretArgument.MatchString(bad) {
			t.Errorf("the check misses %q", bad)
		}
	}

	check := func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() || strings.HasSuffix(path, "_test.go") {
			return err
		}

		text, err := os.ReadFile(path)
		for i, line := range strings.Split(string(text), "\n") {
			if secretArgument.MatchString(line) {
				t.Errorf("%s:%d has a secret on a command line: %s", path, i+1, line)
			}
		}
		return err
	}

	for _, root := range []string{".", "../README.md", "../deploy", "../system/node/gateway.go"} {
		if err := filepath.WalkDir(root, check); err != nil {
			t.Error(err)
		}
	}
}
