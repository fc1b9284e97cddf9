package namespace

import (
	"encoding/binary"
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
)

// TestRecordsRoundTrip checks that locations and open writes survive encoding, and that records
// truncated within a number are rejected.
func TestRecordsRoundTrip(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 3))
	number := func() uint64 { return r.Uint64() >> r.IntN(64) }
	for range 2000 {
		name := make([]byte, r.IntN(20))
		for i := range name {
			name[i] = byte(r.Uint32())
		}

		l := location{dfs.InodeID(max(number(), 1)), string(name)}
		if got, err := decodeLocation(l.encode()); err != nil || got != l {
			t.Fatalf("%+v decoded as %+v, %v", l, got, err)
		}

		w := openWrite{
			location: l, version: uint64(number()), session: dfs.SessionID(number()),
			writeType: dfs.WriteType(r.IntN(4)),
		}
		b := w.encode()
		if got, err := decodeOpenWrite(b); err != nil || got != w {
			t.Fatalf("%+v decoded as %+v, %v", w, got, err)
		}
		if _, err := decodeOpenWrite(b[:r.IntN(len(b)-len(name))]); !dfs.IsKind(err, dfs.Corrupted) {
			t.Fatalf("truncation of %x: %v, want Corrupted", b, err)
		}
	}

	if _, err := decodeLocation(nil); !dfs.IsKind(err, dfs.Corrupted) {
		t.Errorf("an empty location: %v", err)
	}
	if keyID(idKey(77)) != 77 || keyID([]byte("short")) != 0 {
		t.Error("keyID does not round-trip, or accepts a short key")
	}
}

// TestDecoderPrimitives checks that values decode in order, that the decoder returns zeros and has
// no input left after an error, and that appending to a decoded slice does not overwrite the input.
func TestDecoderPrimitives(t *testing.T) {
	r := rand.New(rand.NewPCG(2, 3))
	for range 500 {
		u := r.Uint64() >> r.IntN(64)
		v := int64(r.Uint64()) >> r.IntN(64)
		fixed := r.Uint64()
		text := strings.Repeat("x", r.IntN(200))
		b := binary.AppendUvarint(nil, u)
		b = binary.AppendVarint(b, v)
		b = binary.BigEndian.AppendUint64(b, fixed)
		b = append(binary.AppendUvarint(b, uint64(len(text))), text...)
		b = append(b, 'e')
		d := decoder{b: b}
		if gu, gv, gf, gt := d.uvarint(), d.varint(), d.uint64(), d.bytes(); gu != u || gv != v || gf != fixed ||
			string(gt) != text {
			t.Fatalf("%d, %d, %d and %d bytes decoded as %d, %d, %d and %d bytes",
				u, v, fixed, len(text), gu, gv, gf, len(gt))
		} else if _ = append(gt, '!'); d.byte() != 'e' || d.err != nil || len(d.b) != 0 {
			t.Fatalf("append overwrote the input, or input remains: %v, %x", d.err, d.b)
		}

		d = decoder{b: b[:r.IntN(len(b)-1)]}
		d.uvarint()
		d.varint()
		d.uint64()
		d.bytes()
		if d.err == nil || len(d.b) != 0 || d.byte() != 0 || d.uvarint() != 0 || d.bytes() != nil {
			t.Fatalf("decoding truncated input continued with %d of %d bytes left: %v", len(d.b), len(b), d.err)
		}
	}

	huge := decoder{b: binary.AppendUvarint(nil, math.MaxUint64)}
	if huge.bytes() != nil || huge.err == nil {
		t.Error("a length beyond the end of the input was accepted")
	}
}

// TestEveryMode checks all 512 modes, for each class of caller and set of permissions, against the
// mode's rwx notation.
func TestEveryMode(t *testing.T) {
	member := Request{Identity: dfs.Identity{User: "bob", Groups: []string{"staff"}}, Superuser: "root"}
	both := Request{Identity: dfs.Identity{User: "ann", Groups: []string{"staff"}}, Superuser: "root"}
	stranger := as("eve")
	for mode := range uint32(0o1000) {
		text := []byte("rwxrwxrwx")
		for i := range text {
			if mode&(1<<(8-i)) == 0 {
				text[i] = '-'
			}
		}

		n := &inodestore.Inode{Owner: "ann", Group: "staff", Mode: mode}
		// The owner's bits take precedence over the group's.
		for class, who := range []Request{both, member, stranger} {
			for want := uint32(1); want < 8; want++ {
				may := true
				for bit, letter := range "xwr" {
					if want&(1<<bit) != 0 && text[3*class+2-bit] != byte(letter) {
						may = false
					}
				}
				if allowed(&who, n, want) != may {
					t.Fatalf("%s: %s, permissions %d: allowed = %v", text, who.Identity.User, want, !may)
				}
			}
		}
	}
}

// listedNames is an inodestore.Reader that implements only List.
type listedNames struct {
	inodestore.Reader
	names map[dfs.InodeID]map[string]bool
}

func (l listedNames) List(dir dfs.InodeID, _ string, yield func(*inodestore.Inode) bool) error {
	for name := range l.names[dir] {
		if !yield(&inodestore.Inode{Name: name}) {
			return nil
		}
	}
	return nil
}

// TestNameCacheModel checks that the name cache never reports an existing name as absent, under
// random creations and removals, and that its size accounting is exact.
func TestNameCacheModel(t *testing.T) {
	for seed := range uint64(20) {
		r := rand.New(rand.NewPCG(seed, 4))
		a := newNameCache()
		base := listedNames{names: map[dfs.InodeID]map[string]bool{}}
		for dir := range dfs.InodeID(4) { // These directories exist but are not cached.
			base.names[dir] = map[string]bool{"0": true, "1": true}
		}

		answered := 0
		for range 5000 {
			dir := dfs.InodeID(r.IntN(8))
			name := fmt.Sprint(r.IntN(40))
			there := base.names[dir]
			switch k := r.IntN(40); {
			case k == 0:
				a.drop(dir)
				delete(base.names, dir)
			case there == nil:
				a.addEmpty(dir)
				base.names[dir] = map[string]bool{}
			case k < 5:
				a.put(dir, name)
				there[name] = true
			case k < 8:
				delete(there, name)
			case a.absent(dir, name):
				answered++
				if there[name] {
					t.Fatalf("seed %d: %s exists in directory %d but is reported absent", seed, name, dir)
				}
			case !there[name]:
				if err := a.missed(base, dir, nil); err != nil {
					t.Fatal(err)
				}
			}

			total := 0
			for _, s := range a.dirs {
				total += len(s.hashes) + dirWeight
			}

			if total != a.total {
				t.Fatalf("seed %d: the cache's size is %d, but it counts %d", seed, total, a.total)
			}
		}

		if answered < 500 {
			t.Errorf("seed %d: too little coverage: %d cache hits", seed, answered)
		}
	}
}
