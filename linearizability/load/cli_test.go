//go:build e2e

package load

import (
	"testing"

	"github.com/forebay/forebay/linearizability/history"
)

// TestCommandResults checks how a CLI process's output and exit code are recorded. An error message
// alone, without the matching exit code, must be recorded as Unknown. TestShortRun covers the real
// binary.
func TestCommandResults(t *testing.T) {
	for _, tt := range []struct{ do, script, result, found string }{
		{history.Mkdir, `test "$*" = "--json fs it"`, history.OK, ""},
		{history.Stat, `echo '{"path":"/t/a","type":"directory","mode":"0750"}'`, history.OK, "a:d750"},
		{history.List, `echo '[{"path":"/t/a","mode":"0644","completed":true},{"path":"/t/b","mode":"0600"}]'`,
			history.OK, "a:f644 b:w600"},
		{history.List, `echo '[]'`, history.OK, ""},
		{history.List, `printf '['`, history.OK, `unreadable: "["`},
		{history.List, `printf '[{}]'`, history.OK, `unreadable: "[{}]"`},
		{history.Get, `echo '[{"xattr":{"v":"MQ==","a":"Mg=="}}]'`, history.OK, "a=2 v=1"},
		{history.Stat, `exit 3`, "not found", ""},
		{history.Mkdir, `exit 4`, "already exists", ""},
		{history.Remove, `echo 'forebay: remove "/t/a": not empty' >&2; exit 8`, "not empty", ""},
		{history.Rename, `echo 'forebay: rename "/t/a": is a directory' >&2; exit 8`, "is a directory", ""},
		{history.Remove, `echo 'forebay: remove "/t/a": conflict' >&2; exit 8`, history.Unknown, ""},
		{history.Remove, `echo 'the last answer was: not found' >&2; exit 6`, history.Unknown, ""},
		{history.Mkdir, `kill -9 $$`, history.Unknown, ""},
	} {
		found, err := command(t.Context(), []string{"/bin/sh", "-c", tt.script, "forebay"},
			&history.Op{Kind: tt.do}, []string{"it"})
		if result := history.ResultOf(err); result != tt.result || found != tt.found {
			t.Errorf("%s: %s [%s], want %s [%s]", tt.script, result, found, tt.result, tt.found)
		}
	}
}
