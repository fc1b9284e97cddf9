package store

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/mem"
)

func readRange(ctx context.Context, s ufs.Store, path string, offset, length int64) ([]byte, error) {
	r, err := s.Open(ctx, path, offset, length)
	if err != nil {
		return nil, err
	}
	defer func() { _ = r.Close() }()
	return io.ReadAll(r)
}

func writeFile(ctx context.Context, s ufs.Store, path string, data []byte) error {
	w, err := s.Create(ctx, path, ufs.CreateOptions{})
	if err != nil {
		return err
	}
	defer w.Abort()
	if _, err := w.Write(data); err != nil {
		return err
	}
	_, err = w.Commit(ctx, ufs.CommitOptions{Mode: 0o640})
	return err
}

// snapshot maps every path below dir to its content, or to "/" for a directory.
func snapshot(t *testing.T, s ufs.Store, dir string, into map[string]string) map[string]string {
	t.Helper()
	last := ""
	for e, err := range s.List(context.Background(), dir, "") {
		if err != nil {
			t.Fatalf("list %q: %v", dir, err)
		}
		if e.Name <= last {
			t.Fatalf("%q lists %q after %q", dir, e.Name, last)
		}

		last = e.Name
		path := ufs.Join(dir, e.Name)
		if e.Dir {
			into[path] = "/"
			snapshot(t, s, path, into)
			continue
		}

		data, err := readRange(context.Background(), s, path, 0, 1<<20)
		if err != nil || int64(len(data)) != e.Size {
			t.Fatalf("read %q of %d bytes: %d, %v", path, e.Size, len(data), err)
		}
		into[path] = string(data)
	}
	return into
}

// step applies one random operation to both stores and compares the results. It uses few names, so
// that operations collide.
func step(t *testing.T, r *rand.Rand, declared, plain ufs.Store) string {
	ctx := context.Background()
	path := func() string {
		parts := []string{[]string{"set", "set2", "other"}[r.IntN(3)]}
		if r.IntN(5) > 0 {
			parts = append(parts, fmt.Sprintf("%02d", r.IntN(4)))
			if r.IntN(3) > 0 {
				parts = append(parts, fmt.Sprintf("f%02d", r.IntN(12)))
			}
		}
		return strings.Join(parts, "/")
	}

	from, to := path(), path()
	var what string
	var do func(s ufs.Store) error
	switch r.IntN(10) {
	case 0, 1, 2:
		what, do = "remove "+from, func(s ufs.Store) error { return s.Remove(ctx, from) }
	case 3, 4, 5, 6:
		what, do = "rename "+from+" to "+to, func(s ufs.Store) error {
			return s.Rename(ctx, from, to, ufs.RenameOptions{})
		}
	case 7:
		what, do = "mkdir "+from, func(s ufs.Store) error { return s.Mkdir(ctx, from, ufs.Attributes{Mode: 0o750}) }
	default:
		data := fmt.Appendf(nil, "written %d", r.IntN(1000))
		what, do = "write "+from, func(s ufs.Store) error { return writeFile(ctx, s, from, data) }
	}

	got, want := do(declared), do(plain)
	if dfs.KindOf(got) != dfs.KindOf(want) || (got == nil) != (want == nil) {
		t.Fatalf("%s: %v, but with real files: %v", what, got, want)
	}
	return what
}

// TestDeclaredMatchesWritten checks that, under random operations, the generated files of a dataset
// behave like real files in the in-memory under-store driver.
func TestDeclaredMatchesWritten(t *testing.T) {
	d := Dataset{Dir: "set/%02d", File: "f%02d", Files: 11, PerDir: 4, Size: 5}
	for seed := range uint64(30) {
		s, _ := empty(t, Model{})
		if err := s.Declare(d); err != nil {
			t.Fatal(err)
		}

		plain := mem.New(w0)
		for i := range d.Files {
			if err := writeFile(context.Background(), plain, d.Path(i), d.Content(i).Bytes(int(d.Size))); err != nil {
				t.Fatal(err)
			}
		}

		r := rand.New(rand.NewPCG(seed, 1))
		var done []string
		for range 60 {
			done = append(done, step(t, r, s, plain))
			got, want := snapshot(t, s, "", map[string]string{}), snapshot(t, plain, "", map[string]string{})
			for path, data := range want {
				if got[path] != data {
					t.Fatalf("seed %d: %q holds %q, want %q, after\n%s",
						seed, path, got[path], data, strings.Join(done, "\n"))
				}
			}

			for path := range got {
				if _, ok := want[path]; !ok {
					t.Fatalf("seed %d: %q is there and should not be, after\n%s", seed, path, strings.Join(done, "\n"))
				}
			}
		}
	}
}

// TestGeneratedContentIsNotStored checks that a sink keeps the written bytes only if it cannot
// regenerate them from a content ID. The data must read back correctly however it was split into
// writes.
func TestGeneratedContentIsNotStored(t *testing.T) {
	id := Dataset{Dir: "d", File: "%01d", Files: 1}.Content(0)
	const size = 4000
	for _, test := range []struct {
		name  string
		wrong int // index of the modified byte, or -1
		plain bool
	}{{"as declared", -1, false}, {"first byte", 0, true}, {"within the first words", 9, true},
		{"in the middle", 1999, true}, {"last byte", size - 1, true}} {
		for _, pieces := range [][]int{{size}, {1, 2, 3, 5, 7, 11, 13}, {15, 1}, {1000}} {
			data := id.Bytes(size)
			if test.wrong >= 0 {
				data[test.wrong] ^= 0x40
			}

			var k sink
			for rest, i := slices.Clone(data), 0; len(rest) > 0; i++ {
				n := min(pieces[i%len(pieces)], len(rest))
				k.add(rest[:n])
				rest = rest[n:]
			}

			n := k.node()
			if n.size != size || (n.data != nil) != test.plain {
				t.Errorf("%s in pieces of %v: %d bytes, %d of them stored", test.name, pieces, n.size, len(n.data))
			}

			got := make([]byte, size-3)
			n.fill(got, 3)
			if !slices.Equal(got, data[3:]) {
				t.Errorf("%s in chunks of %v: the bytes read differ from those written", test.name, pieces)
			}
		}
	}

	var k sink
	k.add([]byte("ab"))
	if n := k.node(); n.size != 2 || string(n.data) != "ab" {
		t.Errorf("two bytes, too few to identify a content, are stored as %q", n.data)
	}
}
