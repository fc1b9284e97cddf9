//go:build integration

package fuse

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"testing"

	"github.com/forebay/forebay/system/testenv"
)

// TestLMDB runs a database that writes through a mapping of a large, sparse file.
func TestLMDB(t *testing.T) {
	const python = "/usr/bin/python3"
	if exec.Command(python, "-c", "import lmdb").Run() != nil {
		testenv.Missing(t, "it needs Debian's python3-lmdb")
	}

	f := newBucketFixture(t, Options{StagingBytes: 64 * mib})
	for round, m := range []*Mounted{f.one, f.two, f.one} {
		out, err := exec.CommandContext(t.Context(), python, "-c", `
import lmdb, sys
first = 1000 * int(sys.argv[2])
with lmdb.open(sys.argv[1], map_size=100 << 30, writemap=True) as env:
    with env.begin() as txn:
        assert all(txn.get(b"%d" % i) == b"%d" % i * 500 for i in range(first))
    for batch in range(first, first + 1000, 250):
        with env.begin(write=True) as txn:
            for i in range(batch, batch + 250):
                txn.put(b"%d" % i, b"%d" % i * 500)
`, m.point+"/dir/db", fmt.Sprint(round)).CombinedOutput()
		if err != nil {
			t.Fatalf("round %d: %v: %s", round, err, out)
		}
	}
}

func TestLargerThanStaging(t *testing.T) {
	f := newBucketFixture(t, Options{StagingBytes: 12 * mib})
	want := randomBytes(4, 48*mib)
	ok(t, os.WriteFile(f.one.point+"/s3/large", want, 0o644))
	f.checkObject(t, "large", want)
	if _, err := exec.LookPath("python3"); err != nil {
		testenv.Missing(t, "the write through a mapping needs Python")
	}

	out, err := exec.CommandContext(t.Context(), "python3", "-c", `
import mmap, sys
with open(sys.argv[1], "w+b") as f:
    f.truncate(30 << 20)
    with mmap.mmap(f.fileno(), 0) as m:
        m.write(b"x" * len(m))
`, f.one.point+"/s3/mapped").CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	f.checkObject(t, "mapped", bytes.Repeat([]byte("x"), 30*mib))
}
