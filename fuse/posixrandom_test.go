//go:build e2e

package fuse

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/testenv"
)

// randomCallTemplates are the calls of TestPosixRandom. NAME is a file, OPEN a descriptor, AT an
// offset, LEN a length and TEXT some bytes. Repeating a line doubles its weight.
var randomCallTemplates = strings.Split(strings.TrimSpace(`
open NAME RDWR|CREAT 0644 OPEN
open NAME RDWR 0 OPEN
open NAME RDWR|CREAT|TRUNC 0600 OPEN
open NAME RDWR|CREAT|EXCL 0640 OPEN
open NAME RDWR|APPEND 0 OPEN
open NAME RDONLY 0 OPEN
open . RDWR|TMPFILE 0640 OPEN
close OPEN
pwrite OPEN TEXT AT
pwrite OPEN TEXT AT
write OPEN TEXT
pread OPEN LEN AT
pread OPEN LEN AT
poke OPEN TEXT AT
poke OPEN TEXT AT
peek OPEN LEN AT
peek OPEN LEN AT
ftruncate OPEN AT
truncate NAME AT
fallocate OPEN 0 AT LEN
fallocate OPEN KEEP AT LEN
fallocate OPEN KEEP|PUNCH AT LEN
fallocate OPEN ZERO AT LEN
copy OPEN AT OPEN AT LEN
fsync OPEN
fstat OPEN length mode links
stat NAME length mode
digest NAME
digest NAME
unlink NAME
rename NAME NAME
stat NAME links
chmod NAME 0600
fchmod OPEN 0644
setxattr NAME user.a LEN
getxattr NAME user.a
utimens NAME 5 6
stat NAME length dated
publish OPEN NAME
mkdir NAME 0750
rmdir NAME
symlink NAME NAME
readlink NAME
lstat NAME kind uid
ls .
ls d
rename d d/x
chown NAME 65533 65533
truncate NAME 0
ann: digest NAME
ann: pwrite OPEN TEXT AT
ann: open NAME RDWR 0 OPEN
ann: stat NAME mode uid
`), "\n")

// TestPosixRandomPassthrough is like TestPosixRandom, with passthrough for every eligible file.
func TestPosixRandomPassthrough(t *testing.T) {
	calls := slices.DeleteFunc(slices.Clone(randomCallTemplates), func(call string) bool {
		// Leave out the calls that create empty files, which never use passthrough. Also leave out
		// the mtime check, because the mount updates the mtime when it flushes writes made through
		// mmap.
		return strings.Contains(call, "TRUNC") || strings.Contains(call, "TMPFILE") || call == "truncate NAME 0" ||
			strings.Contains(call, "dated")
	})

	calls = append(calls,
		slices.Repeat([]string{
			"open NAME RDONLY 0 OPEN", "close OPEN", "close OPEN", "keep OPEN", "seen LEN AT",
			"seen LEN AT", "put TEXT AT",
		}, 6)...)
	randomCalls(t, alwaysPassthrough(Options{AllowOther: true}), calls)
}

func randomCalls(t *testing.T, o Options, calls []string) {
	testenv.NeedRoot(t)
	native := newSide(t, "the local disk", t.TempDir())
	mounted := newSide(t, "the mount", mount(t, clusterFor(t, o), o))
	for seed := range uint64(seeds) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			rnd := rand.New(rand.NewPCG(seed, 2))
			for _, s := range []*side{native, mounted} {
				dir := filepath.Join(s.root, fmt.Sprint(seed))
				ok(t, os.Mkdir(dir, 0o755))
				ok(t, os.Mkdir(dir+"/d", 0o755))
				for _, who := range []string{"root", "second", "ann"} {
					s.call(who, "chdir "+dir)
					defer func() { s.call(who, "end"); s.call(who, "chdir /") }()
				}
			}

			var trace []string
			for i := range 3000 {
				who := []string{"root", "second"}[rnd.IntN(2)]
				call := randomCall(rnd, calls, i)
				if line, found := strings.CutPrefix(call, "ann: "); found {
					who, call = "ann", line
				}

				want, got := native.call(who, call), mounted.call(who, call)
				trace = append(trace, fmt.Sprintf("%s: %.50s = %.60s", who, call, want))
				if got != want {
					t.Fatalf("%s has %.200s after\n%s",
						mounted.name, got, strings.Join(trace[max(0, len(trace)-40):], "\n"))
				}
			}
		})
	}
}

// randomCall returns the i-th call. Offsets cluster around a few pages, so that calls overlap.
func randomCall(rnd *rand.Rand, calls []string, i int) string {
	fields := strings.Fields(calls[rnd.IntN(len(calls))])
	for w, word := range fields {
		switch word {
		case "NAME":
			fields[w] = []string{"m", "n", "o", "p", "d/m", "d/n"}[rnd.IntN(6)]
		case "OPEN":
			fields[w] = string(rune('a' + rnd.IntN(4)))
		case "AT":
			fields[w] = fmt.Sprint(rnd.IntN(8)*4096 + rnd.IntN(3)*rnd.IntN(4096))
		case "LEN":
			fields[w] = fmt.Sprint(1 + rnd.IntN(10_000))
		case "MODE":
			fields[w] = fmt.Sprintf("0%o", rnd.IntN(0o1000))
		case "LIST":
			fields[w] = randomACL(rnd).String()
		case "TEXT":
			fields[w] = strings.Repeat(string(rune('A'+i%26)), 1+rnd.IntN(5000))
		}
	}
	return strings.Join(fields, " ")
}
