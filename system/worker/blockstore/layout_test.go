package blockstore

import (
	"testing"

	"github.com/forebay/forebay/system/dfs"
)

// FuzzHeader checks that every header that decodes has a valid geometry and round-trips.
func FuzzHeader(f *testing.F) {
	h := header{
		sequence: 3, id: dfs.FileVersion{Inode: 5, Version: 2}, geometry: geometry{64 << 20, 1 << 40}, persisted: true,
		share: 7, dir: storeDir{3, "a/b"},
	}
	slots := make([]byte, recordsStart)
	copy(slots[slotOffset(3):], h.encode())
	h.sequence = 4
	copy(slots[slotOffset(4):], h.encode())
	f.Add(slots)
	f.Add(slots[:100])

	f.Fuzz(func(t *testing.T, b []byte) {
		got, ok := newestHeader(b)
		if !ok {
			return
		}
		if again, whole := decodeHeader(got.encode()); !whole || again != got {
			t.Errorf("%+v becomes %+v", got, again)
		}
		if got.geometry.blockSize <= 0 || got.geometry.length < 0 {
			t.Errorf("accepted %+v", got)
		}
	})
}

// TestTornHeader checks that the previous header is used if the write of a new header is torn at
// any byte.
func TestTornHeader(t *testing.T) {
	old := header{sequence: 8, id: dfs.FileVersion{Inode: 5, Version: 2}, geometry: geometry{1 << 20, 100}}
	newer := old
	newer.sequence, newer.persisted = 9, true
	written := newer.encode()
	for n := range len(written) + 1 {
		slots := make([]byte, recordsStart)
		copy(slots[slotOffset(8):], old.encode())
		copy(slots[slotOffset(9):], written[:n])
		want := old
		if n == len(written) {
			want = newer
		}
		if got, ok := newestHeader(slots); !ok || got != want {
			t.Fatalf("cut at %d: %+v, %v", n, got, ok)
		}
	}
}

// FuzzRecord checks that a record is rejected if its bytes, version or length differ.
func FuzzRecord(f *testing.F) {
	f.Add(uint64(1), uint64(1), int64(0), int64(100), 5, byte(1))
	f.Fuzz(func(t *testing.T, inode uint64, version uint64, start, length int64, at int, flip byte) {
		id := dfs.FileVersion{Inode: dfs.InodeID(inode), Version: version}
		s := checksumPage([]byte("some bytes"))
		r := encodeRecord(id, start, length, &s)
		if got, ok := parseRecord(id, start, length, r[:]); !ok || got != s {
			t.Fatal("a valid record was rejected")
		}
		if _, ok := parseRecord(id, start, length+1, r[:]); ok {
			t.Error("accepted for another length")
		}
		if _, ok := parseRecord(dfs.FileVersion{Inode: id.Inode, Version: version + 1}, start, length, r[:]); ok {
			t.Error("accepted for another version")
		}

		if n := len(r) - 8; at >= 0 && at < n && flip != 0 {
			r[at] ^= flip
			if _, ok := parseRecord(id, start, length, r[:]); ok {
				t.Error("a corrupted record was accepted")
			}
		}
	})
}

// TestEmptyRecord checks that an all-zero record is invalid.
func TestEmptyRecord(t *testing.T) {
	for inode := range dfs.InodeID(1000) {
		if _, ok := parseRecord(dfs.FileVersion{Inode: inode, Version: 1}, 0, 1<<20, make([]byte, recordBytes)); ok {
			t.Errorf("inode %d: an all-zero record was accepted", inode)
		}
	}
}
