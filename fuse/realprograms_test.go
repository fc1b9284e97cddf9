//go:build integration

package fuse

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/testenv"
)

// script is a shell script. It starts in an empty directory of a mount, and $TMP is on the local
// disk.
type script struct {
	needs string // required programs; the test is skipped without them
	lines string // for sh -e
	want  string // expected output
}

var scripts = map[string]script{
	// Builds, changes, commits and verifies a checkout. The second build must be a no-op, which
	// checks the timestamps.
	"git and make": {"git make cc", `
		unset MAKEFLAGS MAKELEVEL # of a make that runs this test
		export HOME=$TMP GIT_CONFIG_NOSYSTEM=1 GIT_AUTHOR_NAME=a GIT_AUTHOR_EMAIL=a@b
		export GIT_COMMITTER_NAME=a GIT_COMMITTER_EMAIL=a@b
		git init -q -b main $TMP/origin && cd $TMP/origin && mkdir lib
		printf 'int twice(int);\n' > lib/twice.h
		printf '#include "twice.h"\nint twice(int n) { return 2 * n; }\n' > lib/twice.c
		printf '#include <stdio.h>\n#include "lib/twice.h"\n' > main.c
		printf 'int main(void) { return printf("%%d\\n", twice(21)) < 0; }\n' >> main.c
		printf 'answer: main.o lib/twice.o\n\t$(CC) -o $@ $^\nmain.o: lib/twice.h\n' > Makefile
		printf 'clean:\n\trm -f answer *.o lib/*.o\n' >> Makefile
		printf '*.o\nanswer\n' > .gitignore
		for i in $(seq 40); do echo $i > lib/file$i; done
		git add . && git commit -qm first
		cd - >/dev/null && git clone -q $TMP/origin p && cd p
		make -s && ./answer && make -q answer
		touch lib/twice.h && ! make -q answer && make -s
		echo more >> lib/file7 && git commit -qam second && git gc -q && git fsck --strict 2>&1
		test -z "$(git status --porcelain)" && git push -q origin main:copy &&
			git -C $TMP/origin log --oneline copy | wc -l`,
		"42\n2"},

	// Three writers and a reader share a database in WAL mode, which uses locks and a shared
	// mapping.
	"sqlite in WAL mode": {"sqlite3", `
		sqlite3 db 'PRAGMA journal_mode=WAL; CREATE TABLE t(writer, n, text); CREATE INDEX i ON t(n);' >/dev/null
		for w in 1 2 3; do (
			for n in $(seq 25); do
				echo "PRAGMA busy_timeout=20000; PRAGMA synchronous=NORMAL; BEGIN IMMEDIATE;"
				echo "INSERT INTO t SELECT $w, $n*10+value, hex(randomblob(200))"
				echo "FROM generate_series(1,10); COMMIT;"
			done | sqlite3 -bail db >/dev/null || echo "writer $w failed"
		) & done
		for n in $(seq 10); do
			sqlite3 -cmd '.timeout 20000' db 'SELECT count(*)%10 FROM t' | grep -v '^0$' || true
		done
		wait
		sqlite3 db 'DELETE FROM t WHERE n%7=0; PRAGMA wal_checkpoint(TRUNCATE); VACUUM;' >/dev/null
		cp db $TMP/copy
		sqlite3 db 'PRAGMA integrity_check; SELECT count(*) FROM t; SELECT count(DISTINCT writer) FROM t;'
		sqlite3 $TMP/copy 'PRAGMA integrity_check;'`, "ok\n642\n3\nok"},

	// Round-trips part of GOROOT through tar, with times, modes and symlinks.
	"tar": {"tar diff go", `
		cd "$(go env GOROOT)/src" && tar cf $TMP/a.tar net/http encoding && cd - >/dev/null
		tar xpf $TMP/a.tar && ln -s net/http link && tar df $TMP/a.tar
		rm $TMP/a.tar && tar cf - . | tar xpf - -C $TMP && diff -r . $TMP &&
			diff -r encoding "$(go env GOROOT)/src/encoding" && readlink $TMP/link`,
		"net/http"},

	// Verifies concurrent random writes, with and without mmap.
	"fio": {"fio", `
		fio --name=v --rw=randwrite --bs=4k-64k --size=24m --numjobs=2 --verify=crc32c --verify_fatal=1 \
			--fsync=64 --minimal >$TMP/out
		fio --name=m --rw=randrw --ioengine=mmap --bs=4k --size=4m --verify=md5 \
			--verify_fatal=1 --minimal >>$TMP/out
		wc -l <$TMP/out`, "3"},
}

// TestRealPrograms runs git, make, sqlite3, tar and fio on a mount.
func TestRealPrograms(t *testing.T) {
	point := mount(t, cluster(t), Options{})
	for name, s := range scripts {
		t.Run(name, func(t *testing.T) {
			testenv.NeedPrograms(t, strings.Fields(s.needs)...)
			dir := filepath.Join(point, strings.ReplaceAll(name, " ", "-"))
			ok(t, os.Mkdir(dir, 0o755))
			cmd := shellIn(t.Context(), dir, "set -e\n"+s.lines)
			cmd.Env = append(os.Environ(), "TMP="+t.TempDir())
			out, err := cmd.CombinedOutput()
			if got := strings.TrimSpace(string(out)); err != nil || got != s.want {
				t.Errorf("%v: it printed %q, want %q", err, got, s.want)
			}
		})
	}
}
