package packed

import (
	"bytes"
	"errors"
	"hash/crc32"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/forebay/forebay/system/dfs"
)

type memory []byte

func (m memory) WriteAt(p []byte, offset int64) (int, error) { return copy(m[offset:], p), nil }

// FuzzRecord checks that a read of a damaged or truncated segment, or with a wrong location,
// returns the file's bytes or ErrMismatch.
func FuzzRecord(f *testing.F) {
	for _, length := range []uint32{0, 4095, chunkBytes - 1, chunkBytes, 200_000, MaxFileBytes - 1} {
		for _, damage := range []uint32{0, 8, 12, 16, 20, length / 2, length} {
			f.Add(length, length/2, length/3+1, damage)
		}
	}

	f.Fuzz(func(t *testing.T, length, offset, count, damage uint32) {
		data := make([]byte, length%MaxFileBytes+1)
		_, _ = rand.NewChaCha8([32]byte{}).Read(data)
		r := Record{File: dfs.FileVersion{Inode: 7, Version: 2}, Offset: 5, Length: int64(len(data))}
		segment := make(memory, r.Offset+RecordBytes(r.Length))
		if err := r.Write(segment, data); err != nil {
			t.Fatal(err)
		}

		read := func(r Record, segment []byte, from, to int64) (ok bool) {
			p := make([]byte, to-from)
			crc, err := r.Read(bytes.NewReader(segment), p, from)
			if errors.Is(err, ErrMismatch) {
				return false
			}
			if err != nil || !bytes.Equal(p, data[from:to]) || crc != crc32.Checksum(p, castagnoli) {
				t.Fatalf("wrong result for %d to %d: %v", from, to, err)
			}
			return true
		}

		from := int64(offset) % r.Length
		to := min(from+int64(count), r.Length)
		if !read(r, segment, from, to) {
			t.Fatal("an intact record is unreadable")
		}

		other := r
		other.File.Version++
		at := r.Offset + int64(damage)%RecordBytes(r.Length)
		if read(other, segment, from, to) || read(r, segment, from, r.Length+1) || read(r, segment[:at], 0, r.Length) {
			t.Error("read another version, beyond the file, or a truncated record")
		}

		segment[at] ^= 1
		read(r, segment, from, to)
		if read(r, segment, 0, r.Length) {
			t.Errorf("a flipped bit at %d was not noticed", at)
		}
	})
}

const testSalt = 99

func testEntry(i int64) Entry {
	return Entry{
		Record: Record{File: dfs.FileVersion{Inode: dfs.InodeID(i), Version: 1}, Offset: 100 * i, Length: 50},
		Origin: OriginAt(0),
	}
}

func testIndex() []byte {
	forged := testEntry(9).Append(nil, 0)
	b := Origin{Mount: 1, Share: 2, Dir: string(forged)}.Append(nil, testSalt)
	for i := range int64(3) {
		b = testEntry(i+1).Append(b, testSalt)
	}
	return b
}

func TestLaterEntriesWin(t *testing.T) {
	b := Entry{Record: testEntry(1).Record, Flags: Pinned}.Append(testIndex(), testSalt)
	b = Entry{Record: testEntry(3).Record, Flags: Removed}.Append(b, testSalt)
	want := []Entry{testEntry(1), testEntry(2), testEntry(3)}
	want[0].Flags = Pinned
	want[2].Flags = Removed

	got := DecodeIndex(b, testSalt)
	if !slices.Equal(got.Entries, want) || got.Origins[OriginAt(0)].Share != 2 || got.Updates != 1 || got.Damaged {
		t.Errorf("got %+v", got)
	}
}

// TestDamageCostsOneItem also checks that a path that looks like an entry is not taken for one.
func TestDamageCostsOneItem(t *testing.T) {
	for at := range testIndex() {
		b := testIndex()
		b[at] ^= 4
		if got := DecodeIndex(b, testSalt); len(got.Entries)+len(got.Origins) != 3 || !got.Damaged {
			t.Errorf("damage at %d: %+v", at, got)
		}
	}
}

func FuzzDecodeIndex(f *testing.F) {
	f.Add(testIndex(), uint32(200), uint32(0))
	f.Fuzz(func(t *testing.T, b []byte, offset, length uint32) {
		e := testEntry(1)
		e.Offset, e.Length = int64(offset), int64(length)

		last := int64(-1)
		for _, e := range DecodeIndex(e.Append(slices.Clone(b), testSalt), testSalt).Entries {
			if !e.valid() || e.Offset <= last {
				t.Fatalf("%+v follows the offset %d", e, last)
			}
			last = e.Offset
		}
	})
}
