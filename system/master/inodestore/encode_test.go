package inodestore

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"
	"time"
	"unsafe"

	"github.com/forebay/forebay/system/dfs"
)

// typicalFile returns a typical file inode, without a fingerprint.
func typicalFile() *Inode {
	return &Inode{
		ID: 1_000_123, Parent: 1_000_000, Name: "part-00017.parquet", Mode: 0o644, Owner: "root", Group: "root",
		Length: 1 << 20, BlockSize: dfs.DefaultBlockSizeBytes, ModTime: time.Unix(1_750_000_000, 0).UTC(), Version: 1,
		LastVersion: 1, Persist: dfs.Persisted,
	}
}

// TestRecordSize checks that the records of typical inodes stay small.
func TestRecordSize(t *testing.T) {
	if got := len(AppendInode(nil, typicalFile())); got > 11 {
		t.Errorf("a usual file takes %d bytes, want 11 or fewer", got)
	}
	dir := &Inode{
		ID: 2, Parent: 1, Type: dfs.TypeDirectory, Mode: 0o755, Owner: "root", Group: "root", Persist: dfs.Persisted,
	}
	if got := len(AppendInode(nil, dir)); got != 2 {
		t.Errorf("a usual directory takes %d bytes, want 2", got)
	}
}

// fill sets random fields of n by reflection, so that TestRoundTrip fails if a new field is not
// encoded.
func fill(rng *rand.Rand, n *Inode) {
	v := reflect.ValueOf(n).Elem()
	for _, field := range v.Fields() {
		if rng.IntN(3) == 0 {
			continue
		}
		fillField(rng, field)
	}
	n.Type %= dfs.TypeSpecial + 1
	if n.ChangeStamp != 0 { // Only a digest has one.
		n.Fingerprint = "00ff00ff00"
	}
}

func fillField(rng *rand.Rand, f reflect.Value) {
	bits := rng.Uint64() >> rng.IntN(64)
	switch f.Interface().(type) {
	case time.Time:
		f.Set(reflect.ValueOf(time.Unix(int64(bits>>20)-1<<40, int64(bits%1e9)).UTC()))
		return
	case map[string][]byte:
		f.Set(reflect.ValueOf(map[string][]byte{"user.x": {1, 2}, "": {}, "\xff": []byte("y")}))
		return
	}

	switch f.Kind() {
	case reflect.String:
		b := make([]byte, bits%64)
		for i := range b {
			b[i] = byte(rng.Uint32())
		}
		f.SetString(string(b))
	case reflect.Bool:
		f.SetBool(bits%2 == 0)
	case reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64:
		f.SetInt(int64(bits) << (64 - f.Type().Bits()) >> (64 - f.Type().Bits()) * int64(1-2*rng.IntN(2)))
	default:
		f.SetUint(bits & (math.MaxUint64 >> (64 - f.Type().Bits())))
	}
}

// TestStoredForm checks that the on-disk encoding does not change.
func TestStoredForm(t *testing.T) {
	n := typicalFile()
	n.Owner = "ann"
	n.Fingerprint = "e"
	n.Pinned = true
	want := []byte{0xa6, 0xc0, 2, 3, 'a', 'n', 'n', 0xf6, 1, 0x80, 0x80, 0x40, 0x80, 0x82, 0x98, 0xa4, 1, 1, 'e'}
	if got := AppendInode(nil, n); !bytes.Equal(got, want) {
		t.Errorf("got %#v, want %#v", got, want)
	}
}

// TestPackedFingerprints checks that every fingerprint is kept exactly, and that those of S3 take
// half their length.
func TestPackedFingerprints(t *testing.T) {
	const md5 = "d41d8cd98f00b204e9800998ecf8427e"
	plain := typicalFile()
	plain.Fingerprint = ""

	for fingerprint, wantBytes := range map[string]int{
		md5: 17, md5 + "-1": 17, md5 + "-10000": 19, md5 + "-4294967295": 22, "00ff00ff00": 6,
		md5 + "-0": 0, md5 + "-01": 0, md5 + "-": 0, md5 + "-+1": 0, md5 + "-4294967296": 0, md5 + "00": 0,
		"-1": 0, "abc": 0, "AB": 0, "0x8DC": 0, "00ff00ff00-7": 0,
	} {
		n := typicalFile()
		n.Fingerprint = fingerprint
		record := AppendInode(nil, n)
		if got, err := DecodeInode(n.Parent, n.Name, record); err != nil || got.Fingerprint != fingerprint {
			t.Errorf("%q: got %+v, %v", fingerprint, got, err)
		}
		if got := len(record) - len(AppendInode(nil, plain)); wantBytes > 0 && got != wantBytes {
			t.Errorf("%q takes %d bytes, want %d", fingerprint, got, wantBytes)
		}
	}
}

func FuzzDecodeInode(f *testing.F) {
	f.Add([]byte{}, uint64(1))
	f.Add(AppendInode(nil, typicalFile()), uint64(7))

	rng := rand.New(rand.NewPCG(3, 4))
	for range 20 {
		var n Inode
		fill(rng, &n)
		f.Add(AppendInode(nil, &n), uint64(n.Parent))
	}

	f.Fuzz(func(t *testing.T, record []byte, parent uint64) {
		n, err := DecodeInode(dfs.InodeID(parent), "x", record)
		if err != nil {
			if !dfs.IsKind(err, dfs.Corrupted) {
				t.Fatalf("kind of %v", err)
			}
			return
		}

		again, err := DecodeInode(dfs.InodeID(parent), "x", AppendInode(nil, n))
		if err != nil || !reflect.DeepEqual(n, again) {
			t.Fatalf("decoded %+v, and again %+v, %v", n, again, err)
		}
	})
}

func FuzzParseHeapFile(f *testing.F) {
	f.Add([]byte(heapMagic))
	f.Fuzz(func(t *testing.T, data []byte) {
		_, _, _ = parseHeapFile(data)
		// Add a valid checksum, so that the fuzzer reaches the parser.
		var b bytes.Buffer
		w := newChecksumWriter(&b)
		w.raw([]byte(heapMagic))
		w.raw(data)
		if err := w.finish(); err != nil {
			t.Fatal(err)
		}
		_, _, _ = parseHeapFile(b.Bytes())
	})
}

// TestDecodeRefuses checks that out-of-range numbers, unknown fields, oversized counts and trailing
// bytes are rejected.
func TestDecodeRefuses(t *testing.T) {
	mask := func(bits uint64) []byte { return binary.AppendVarint(binary.AppendUvarint(nil, bits), 1) }
	number := func(bit, v uint64) []byte { return binary.AppendUvarint(mask(bit), v) }
	for name, c := range map[string]struct {
		record  []byte
		wantErr string
	}{
		"empty":             {nil, "truncated number"},
		"a newer field":     {mask(knownBits + 1), "unknown field"},
		"a length too long": {number(hasLength, 1<<63), "out of range"},
		"a mode too wide": {
			append(binary.AppendUvarint(binary.AppendUvarint(nil, hasMode), 1<<32), 2), "out of range",
		},
		"a persist state":   {number(hasPersist, 256), "out of range"},
		"replicas":          {binary.AppendVarint(mask(hasReplicaMin), math.MaxInt32+1), "out of range"},
		"negative replicas": {binary.AppendVarint(mask(hasReplicaMax), math.MinInt32-1), "out of range"},
		"nanoseconds": {
			binary.AppendUvarint(binary.AppendVarint(mask(hasModTime|hasModNanos), 1), 2e9), "out of range",
		},
		"a time too late":     {binary.AppendVarint(mask(hasModTime), math.MaxInt64), "time out of range"},
		"a string too long":   {number(hasFingerprint, 9), "truncated string"},
		"too many attributes": {number(hasXattr, 1<<40), "more attributes than bytes"},
		"left-overs":          {append(mask(0), 7), "trailing bytes"},
	} {
		n, err := DecodeInode(1, "x", c.record)
		if !dfs.IsKind(err, dfs.Corrupted) || !strings.Contains(err.Error(), c.wantErr) {
			t.Errorf("%s: %+v, %v; want %q", name, n, err, c.wantErr)
		}
	}
}

// TestCanonicalEncoding checks that non-canonical records are re-encoded canonically, so that equal
// inodes have equal records on all members.
func TestCanonicalEncoding(t *testing.T) {
	form := func(bits uint64, fields ...uint64) []byte {
		b := binary.AppendVarint(binary.AppendUvarint(nil, bits), 0)
		for _, v := range fields {
			b = binary.AppendUvarint(b, v)
		}
		return b
	}

	plain := form(0)
	for name, record := range map[string][]byte{
		"a default mode": append(
			binary.AppendUvarint(binary.AppendUvarint(nil, hasMode), defaultFileMode), 0),
		"a default owner":              append([]byte{hasOwner, 4}, "root\x00"...),
		"a default version":            form(hasVersion|hasLastVersion, 1, 1),
		"zero length":                  form(hasLength, 0),
		"no attributes":                form(hasXattr, 0),
		"nanoseconds without a second": form(hasModNanos, 5),
		"padded varints":               {0x80, 0x80, 0x00, 0x80, 0x00},
	} {
		n, err := DecodeInode(1, "x", record)
		if err != nil {
			t.Errorf("%s: %v", name, err)
		} else if again := AppendInode(nil, n); !bytes.Equal(again, plain) || n.Xattr != nil {
			t.Errorf("%s: it is written as %x, want %x", name, again, plain)
		}
	}

	here, there := typicalFile(), typicalFile()
	there.ModTime = there.ModTime.In(time.FixedZone("", 5*3600))
	if !bytes.Equal(AppendInode(nil, here), AppendInode(nil, there)) {
		t.Error("the encoding depends on the time zone")
	}
}

// TestPrincipalsAreShared checks that interned names share memory, and that the interner is
// bounded.
func TestPrincipalsAreShared(t *testing.T) {
	var i interner
	a, b := i.intern([]byte("alice")), i.intern([]byte("alice"))
	if unsafe.StringData(a) != unsafe.StringData(b) {
		t.Error("two copies of one name")
	}

	for n := range internLimit + 100 {
		if got := i.intern(fmt.Appendf(nil, "user%d", n)); got != fmt.Sprintf("user%d", n) {
			t.Fatalf("user %d became %q", n, got)
		}
	}

	if len(i.shared) != internLimit {
		t.Errorf("%d names are shared, the limit is %d", len(i.shared), internLimit)
	}
}

// FuzzReadTable checks that a malformed sorted table is an error, and not a panic.
func FuzzReadTable(f *testing.F) {
	var w TableWriter
	if err := w.Add(typicalFile()); err != nil {
		f.Fatal(err)
	}

	table, _ := w.Finish()
	f.Add(table)
	f.Add(table[1:])

	f.Fuzz(func(t *testing.T, table []byte) {
		if err := readTable(table, func(*Inode) {}); err != nil && !dfs.IsKind(err, dfs.Corrupted) {
			t.Fatal(err)
		}
	})
}
