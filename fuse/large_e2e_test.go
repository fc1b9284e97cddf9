//go:build e2e

package fuse

import (
	"bytes"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/testenv"
)

// TestLargeRandomOperations is like fsx. Two mounts take turns to write, truncate, punch holes in,
// read, sync and rename one file, which is larger than their staging space.
func TestLargeRandomOperations(t *testing.T) {
	f := newBucketFixture(t, Options{StagingBytes: 20 * mib, NoPassthrough: true})
	source := randomBytes(1, 20*mib)
	for seed, dir := range []string{"s3", "dir"} {
		rng := rand.New(rand.NewPCG(uint64(seed), 31))
		name := "0"
		var want []byte
		resize := func(length int) {
			want = append(want[:min(length, len(want))], make([]byte, max(length-len(want), 0))...)
		}
		for turn := range 12 {
			root := filepath.Join([]*Mounted{f.one, f.two}[rng.IntN(2)].point, dir)
			file := openRW(t, filepath.Join(root, name), os.O_CREATE)
			for step := range 10 {
				offset := rng.IntN(28 * mib)
				length := 1 + rng.IntN([]int{5000, mib, 12 * mib}[rng.IntN(3)])
				op := rng.IntN(10)
				t.Logf("%s, turn %d, step %d: operation %d at %d+%d", dir, turn, step, op, offset, length)

				switch op {
				case 0:
					ok(t, file.Truncate(int64(offset)))
					resize(offset)
				case 1:
					ok(t, unix.Fallocate(int(file.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE,
						int64(offset), int64(length)))
					clear(want[min(offset, len(want)):min(offset+length, len(want))])
				case 2:
					ok(t, file.Sync())
				case 3:
					renamed := fmt.Sprint(turn, "-", step)
					ok(t, os.Rename(filepath.Join(root, name), filepath.Join(root, renamed)))
					name = renamed
				case 4, 5:
					ok(t, unix.Fadvise(int(file.Fd()), 0, 0, unix.FADV_DONTNEED))
					got, err := io.ReadAll(io.NewSectionReader(file, int64(offset), int64(length)))
					ok(t, err)
					if !bytes.Equal(got, want[min(offset, len(want)):min(offset+length, len(want))]) {
						t.Fatal("the read returned wrong data")
					}
				default:
					data := source[rng.IntN(8*mib):][:length]
					writeAt(t, file, data, offset)
					resize(max(len(want), offset+length))
					copy(want[offset:], data)
				}
			}

			ok(t, file.Close())
			if got, err := f.c.ReadFile(t.Context(), "/"+dir+"/"+name); err != nil || !bytes.Equal(got, want) {
				t.Fatalf("the cluster has %d bytes that differ from the %d written: %v", len(got), len(want), err)
			}
		}
	}

	for _, m := range []*Mounted{f.one, f.two} {
		testenv.Until(t, "the staging space is free", func() bool { return testFSOf(m).Files.Staging.Used() == 0 })
	}
	testenv.Until(t, "no upload is left", func() bool { return f.Uploads() == 0 })
}
