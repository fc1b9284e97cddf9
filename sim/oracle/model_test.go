package oracle

import (
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/dfs"
)

// TestTreeAgainstMap compares a Tree with a map of paths under random writes, removals and renames.
// It also checks that CheckListing rejects any extra or missing entry.
func TestTreeAgainstMap(t *testing.T) {
	for seed := range uint64(60) {
		r := rand.New(rand.NewPCG(seed, 5))
		b, _ := newLog()
		tree := Tree{Log: b, Client: 1}
		model := map[dfs.Path]uint64{} // write number of each file; 0 for a directory
		fresh := 0
		under := func() dfs.Path {
			dirs := append([]dfs.Path{"/home"}, tree.Dirs()...)
			fresh++
			return dirs[r.IntN(len(dirs))].Join(
				strings.Repeat("n", 1+fresh%3) + string(rune('0'+fresh%10)) + string(rune('a'+fresh/10)))
		}

		move := func(from, to dfs.Path) {
			tree.RecordRename(from, to)
			for _, p := range slices.Collect(maps.Keys(model)) {
				if from.Contains(p) {
					v := model[p]
					delete(model, p)
					model[to+p[len(from):]] = v
				}
			}
		}

		for range 80 {
			files := tree.Files()
			dirs := tree.Dirs()
			switch k := r.IntN(10); {
			case k < 4 || len(files) == 0:
				p := under()
				tree.RecordWrite(p, file(p, uint64(fresh)))
				model[p] = uint64(fresh)
			case k == 4:
				p := under()
				tree.RecordMkdir(p)
				model[p] = 0
			case k == 5:
				p := files[r.IntN(len(files))]
				tree.RecordRemove(p)
				delete(model, p)
			case k == 6:
				move(files[r.IntN(len(files))], under())
			case k == 7: // Rename a file over another file.
				move(files[r.IntN(len(files))], files[r.IntN(len(files))])
			case k == 8 && len(dirs) > 0:
				fresh++
				move(dirs[r.IntN(len(dirs))], dfs.Path("/home/m"+string(rune('a'+fresh/10))+string(rune('0'+fresh%10))))
			case k == 9 && len(dirs) > 0:
				dir := dirs[r.IntN(len(dirs))]
				tree.RecordRemoveAll(dir)
				maps.DeleteFunc(model, func(p dfs.Path, _ uint64) bool { return dir.Contains(p) })
			}

			known := slices.Concat(tree.Files(), tree.Dirs())
			slices.Sort(known)
			if want := slices.Sorted(maps.Keys(model)); !slices.Equal(known, want) {
				t.Fatalf("seed %d: paths = %v, want %v", seed, known, want)
			}

			for _, p := range tree.Files() {
				if tree.File(p).Write != model[p] {
					t.Fatalf("seed %d: %s is write %d, want %d", seed, p, tree.File(p).Write, model[p])
				}
			}
		}

		for _, dir := range append([]dfs.Path{"/home"}, tree.Dirs()...) {
			var names []string
			for p := range model {
				if p.Parent() == dir {
					names = append(names, p.Name())
				}
			}

			tree.CheckListing(dir, names)
			expect(t, b, "correct listing")
			tree.CheckListing(dir, append(names, "stranger"))
			expect(t, b, "one more", "has stranger")
			if len(names) > 0 {
				tree.CheckListing(dir, names[1:])
				expect(t, b, "one less", "lacks "+names[0])
			}
		}
	}
}
