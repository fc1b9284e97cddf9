//go:build integration

package fuse

import (
	"os/exec"
	"strings"
	"sync"
	"testing"

	"github.com/forebay/forebay/system/testenv"
)

// TestDatabaseOfTwoMounts checks that two mounts can write one SQLite database with a rollback
// journal.
func TestDatabaseOfTwoMounts(t *testing.T) {
	python, err := exec.LookPath("python3")
	if err != nil || exec.Command(python, "-c", "import sqlite3").Run() != nil {
		testenv.Missing(t, "no python3 with sqlite3 here")
	}

	_, a, b := twoMounts(t)
	run := func(path, script string) (string, error) {
		out, err := exec.CommandContext(t.Context(), python, "-c",
			"import sqlite3, sys\ndb = sqlite3.connect(sys.argv[1], timeout=60, isolation_level=None)\n"+script,
			path+".db").CombinedOutput()
		return strings.TrimSpace(string(out)), err
	}

	if out, err := run(a, "db.execute('CREATE TABLE t(n)'); db.execute('INSERT INTO t VALUES(0)')"); err != nil {
		t.Fatalf("%v: %s", err, out)
	}

	var all sync.WaitGroup
	for _, path := range []string{a, b} {
		all.Go(func() {
			if out, err := run(path, "for i in range(25):\n  db.execute('BEGIN IMMEDIATE')\n  db.execute('UPDATE t "+
				"SET n=n+1')\n  db.execute('COMMIT')"); err != nil {
				t.Errorf("%v: %s", err, out)
			}
		})
	}

	all.Wait()
	for _, path := range []string{a, b} {
		if out, err := run(path,
			"print(db.execute('SELECT n FROM t').fetchone(), db.execute('PRAGMA integrity_check').fetchone())"); err !=
			nil ||
			out != "(50,) ('ok',)" {
			t.Errorf("it has %s: %v", out, err)
		}
	}
}
