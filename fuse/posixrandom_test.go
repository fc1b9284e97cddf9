package fuse

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// calls are drawn by TestPosixRandom: NAME is one of few files, OPEN one of few open ones, AT an offset, LEN a length, TEXT some bytes.
// What stands twice is drawn twice as often.
var drawn = strings.Split(strings.TrimSpace(`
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
link NAME NAME
link NAME NAME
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

// TestPosixRandom makes random calls, of two processes, on both sides: every answer must be the same, whatever came before. Reads, writes, maps,
// cuts and holes meet on the same few pages.
func TestPosixRandom(t *testing.T) { randomCalls(t, Options{AllowOther: true}, drawn) }

// TestPosixRandomLent is the same where the kernel reads every file by itself that was open to nobody when it was opened to read.
func TestPosixRandomLent(t *testing.T) {
	calls := slices.DeleteFunc(slices.Clone(drawn), func(call string) bool {
		// After the first three there is little to read. What is written through a map changes the file's time when it is sent.
		return strings.Contains(call, "TRUNC") || strings.Contains(call, "TMPFILE") || call == "truncate NAME 0" || strings.Contains(call, "dated")
	})
	calls = append(calls, slices.Repeat([]string{"open NAME RDONLY 0 OPEN", "close OPEN", "close OPEN", "keep OPEN", "seen LEN AT", "seen LEN AT", "put TEXT AT"}, 6)...)
	randomCalls(t, lendAll(Options{AllowOther: true}), calls)
}

func randomCalls(t *testing.T, o Options, calls []string) {
	if os.Geteuid() != 0 {
		t.Skip("the other tables need root, and this one shares their processes")
	}
	native := reachable(t, "the local disk", t.TempDir())
	mounted := reachable(t, "the mount", mount(t, cluster(t), o))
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
			var said []string
			for i := range 3000 {
				who, call := []string{"root", "second"}[rnd.IntN(2)], draw(rnd, calls, i)
				if line, found := strings.CutPrefix(call, "ann: "); found {
					who, call = "ann", line
				}
				want, got := native.call(who, call), mounted.call(who, call)
				said = append(said, fmt.Sprintf("%s: %.50s = %.60s", who, call, want))
				if got != want {
					t.Fatalf("%s has %.200s after\n%s", mounted.name, got, strings.Join(said[max(0, len(said)-40):], "\n"))
				}
			}
		})
	}
}

// draw makes the i-th call. Offsets lie around few places, so that calls meet.
func draw(rnd *rand.Rand, calls []string, i int) string {
	words := strings.Fields(calls[rnd.IntN(len(calls))])
	for w, word := range words {
		switch word {
		case "NAME":
			words[w] = []string{"m", "n", "o", "p", "d/m", "d/n"}[rnd.IntN(6)]
		case "OPEN":
			words[w] = string(rune('a' + rnd.IntN(4)))
		case "AT":
			words[w] = fmt.Sprint(rnd.IntN(8)*4096 + rnd.IntN(3)*rnd.IntN(4096))
		case "LEN":
			words[w] = fmt.Sprint(1 + rnd.IntN(10_000))
		case "MODE":
			words[w] = fmt.Sprintf("0%o", rnd.IntN(0o1000))
		case "LIST":
			words[w] = drawACL(rnd).String()
		case "TEXT":
			words[w] = strings.Repeat(string(rune('A'+i%26)), 1+rnd.IntN(5000))
		}
	}
	return strings.Join(words, " ")
}
