package namespace

import (
	"encoding/binary"
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
)

// TestRecordsComeBack: records of every size are read as they were written, with names of any
// bytes, and what is cut off within its numbers is refused: half a number is another one.
func TestRecordsComeBack(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 3))
	number := func() uint64 { return r.Uint64() >> r.IntN(64) }
	for range 2000 {
		name := make([]byte, r.IntN(20))
		for i := range name {
			name[i] = byte(r.Uint32())
		}
		l := location{dfs.InodeID(number()), string(name)}
		if got, err := decodeLocation(l.encode()); err != nil || got != l {
			t.Fatalf("%+v came back as %+v, %v", l, got, err)
		}
		w := openWrite{
			location: l, version: uint32(number()), session: dfs.SessionID(number()),
			writeType: dfs.WriteType(r.IntN(4)),
		}
		b := w.encode()
		if got, err := decodeOpenWrite(b); err != nil || got != w {
			t.Fatalf("%+v came back as %+v, %v", w, got, err)
		}
		if _, err := decodeOpenWrite(b[:r.IntN(len(b)-len(name))]); !dfs.IsKind(err, dfs.Corrupted) {
			t.Fatalf("%x is read although its numbers are cut off: %v", b, err)
		}
	}
	if _, err := decodeLocation(nil); !dfs.IsKind(err, dfs.Corrupted) {
		t.Errorf("an empty location: %v", err)
	}
	if keyID(idKey(77)) != 77 || keyID([]byte("short")) != 0 {
		t.Error("a key that is too short names an inode")
	}
}

// TestDecoderPrimitives: values come back in their order; behind the first fault there are only
// zeros, and no loop over the rest goes on; bytes that were read cannot be appended to what follows
// them.
func TestDecoderPrimitives(t *testing.T) {
	r := rand.New(rand.NewPCG(2, 3))
	for range 500 {
		u, v, fixed, text := r.Uint64()>>r.IntN(64), int64(r.Uint64())>>r.IntN(64), r.Uint64(),
			strings.Repeat("x", r.IntN(200))
		b := binary.AppendUvarint(nil, u)
		b = binary.AppendVarint(b, v)
		b = binary.BigEndian.AppendUint64(b, fixed)
		b = append(binary.AppendUvarint(b, uint64(len(text))), text...)
		b = append(b, 'e')
		d := decoder{b: b}
		if gu, gv, gf, gt := d.uvarint(), d.varint(), d.uint64(), d.bytes(); gu != u || gv != v || gf != fixed ||
			string(gt) != text {
			t.Fatalf("%d, %d, %d and %d bytes came back as %d, %d, %d and %d bytes",
				u, v, fixed, len(text), gu, gv, gf, len(gt))
		} else if _ = append(gt, '!'); d.byte() != 'e' || d.err != nil || len(d.b) != 0 {
			t.Fatalf("an append to what was read changed what follows, or something is left: %v, %x", d.err, d.b)
		}
		d = decoder{b: b[:r.IntN(len(b)-1)]}
		d.uvarint()
		d.varint()
		d.uint64()
		d.bytes()
		if d.err == nil || len(d.b) != 0 || d.byte() != 0 || d.uvarint() != 0 || d.bytes() != nil {
			t.Fatalf("cut off at %d of %d it goes on: %v", len(d.b), len(b), d.err)
		}
	}
	huge := decoder{b: binary.AppendUvarint(nil, math.MaxUint64)}
	if huge.bytes() != nil || huge.err == nil {
		t.Error("a length beyond the entry is believed")
	}
}

// TestExpired: only complete files die, at their moment and not before; a time to live of centuries
// does not wrap round to the past.
func TestExpired(t *testing.T) {
	born := time.Unix(1000, 0)
	file := inodestore.Inode{Version: 1, ModTime: born, TTL: time.Minute}
	for _, tt := range []struct {
		name   string
		change func(*inodestore.Inode)
		after  time.Duration
		want   bool
	}{
		{"at its moment", func(*inodestore.Inode) {}, time.Minute, true},
		{"a moment before", func(*inodestore.Inode) {}, time.Minute - 1, false},
		{"without one", func(n *inodestore.Inode) { n.TTL = 0 }, 1000 * time.Hour, false},
		{"negative", func(n *inodestore.Inode) { n.TTL = -5 }, time.Hour, false},
		{"a directory", func(n *inodestore.Inode) { n.Type = dfs.TypeDirectory }, time.Hour, false},
		{"never completed", func(n *inodestore.Inode) { n.Version = 0 }, time.Hour, false},
		{"for ever", func(n *inodestore.Inode) { n.TTL = math.MaxInt64 }, 1e6 * time.Hour, false},
	} {
		n := file
		if tt.change(&n); Expired(&n, born.Add(tt.after)) != tt.want {
			t.Errorf("%s: expired %v, want %v", tt.name, !tt.want, tt.want)
		}
	}
}

// TestEveryMode compares all 512 modes, for each class of caller and each set of rights, with what
// ls would print of them.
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
		for class, who := range []Request{both, member, stranger} { // who is of two classes is judged by the first
			for want := uint32(1); want < 8; want++ {
				may := true
				for bit, letter := range "xwr" {
					if want&(1<<bit) != 0 && text[3*class+2-bit] != byte(letter) {
						may = false
					}
				}
				if allowed(&who, n, want) != may {
					t.Fatalf("%s: %s asks for %d and gets %v", text, who.Identity.User, want, !may)
				}
			}
		}
	}
}

// listedNames is a store of which only listings are asked.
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

// TestAbsenceModel: what is called absent is absent, for directories that were made, learned,
// dropped and made again, also while names go without a word; and the count, which bounds memory,
// is that of what is remembered.
func TestAbsenceModel(t *testing.T) {
	for seed := range uint64(20) {
		r := rand.New(rand.NewPCG(seed, 4))
		a, base := newNameCache(), listedNames{names: map[dfs.InodeID]map[string]bool{}}
		for dir := range dfs.InodeID(4) { // there from the beginning: nothing is known of them
			base.names[dir] = map[string]bool{"0": true, "1": true}
		}
		answered := 0
		for range 5000 {
			dir, name := dfs.InodeID(r.IntN(8)), fmt.Sprint(r.IntN(40))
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
				if answered++; there[name] {
					t.Fatalf("seed %d: %s is in directory %d, and is called absent", seed, name, dir)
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
				t.Fatalf("seed %d: %d are remembered, %d are counted", seed, total, a.total)
			}
		}
		if answered < 500 {
			t.Errorf("seed %d: it answered %d times: the test shows little", seed, answered)
		}
	}
}
