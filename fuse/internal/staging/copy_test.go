package staging

import (
	"bytes"
	"io"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
)

// TestCopyLikeASlice checks a copy's content and space after each of many random changes, also
// beyond the bound on its gaps.
func TestCopyLikeASlice(t *testing.T) { testenv.Virtual(t, testCopyLikeASlice) }

func testCopyLikeASlice(t *testing.T) {
	dir := New(host.NewReal(), t.TempDir(), 1<<30, nil)
	defer dir.Close()

	base := bytes.Repeat([]byte("base"), 50_000)
	want := slices.Clone(base)
	resize := func(n int) { want = append(want, make([]byte, max(n-len(want), 0))...)[:n] }
	copy, err := dir.NewCopy(int64(len(base)))
	if err != nil {
		t.Fatal(err)
	}

	content := Content{copy, bytes.NewReader(base)}
	rng := rand.New(rand.NewPCG(1, 2))
	for step := range 2500 {
		at := rng.IntN(len(want))
		switch kind := rng.IntN(10); {
		case step > 2000 && kind == 0:
			resize(at + 1 + rng.IntN(2*minHoleBytes.Default))
			err = content.Truncate(int64(len(want)))
		case kind == 1:
			resize(len(want) + 10)
			err = content.Extend(int64(len(want)))
		case kind == 2:
			want[at] = 0
			err = content.Zero(int64(at), int64(at+1))
		default:
			want[at] = byte(step)
			_, err = content.WriteAt(want[at:at+1], int64(at))
		}

		_, gaps := copy.Layout()
		got := make([]byte, len(want)+1)
		n, end := content.ReadAt(got, 0)
		if err != nil || end != io.EOF || !bytes.Equal(got[:n], want) {
			t.Fatalf("step %d: the copy has %d wrong bytes: %v, %v", step, n, err, end)
		}
		if dir.Used() != copy.StoredBytes() || len(gaps) > maxGaps.Default {
			t.Fatalf("step %d: %d bytes are used for %d, with %d gaps", step, dir.Used(), copy.StoredBytes(), len(gaps))
		}
	}

	copy.Release()
	if dir.Used() != 0 {
		t.Errorf("%d bytes are leaked", dir.Used())
	}
}
