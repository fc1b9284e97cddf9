package memfs

import (
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// process is a simulated program that keeps files and directories open while it renames and removes
// them.
type process struct {
	fs   vfs.FS
	rng  *rand.Rand
	open []vfs.File
}

// keptOpen wraps a file so that useFile cannot close it.
type keptOpen struct{ vfs.File }

func (keptOpen) Close() error { return nil }

// step performs one random operation. It never moves a directory to another parent, because in
// Pebble's MemFS that can create a cycle among the synced directory entries.
func (p *process) step() (seen string, err error) {
	dir := func() string { return []string{"/d", "/e"}[p.rng.IntN(2)] }
	name := func() string { return dir() + []string{"/a", "/b"}[p.rng.IntN(2)] }
	var f vfs.File
	switch p.rng.IntN(16) {
	case 0, 1:
		err = p.fs.MkdirAll(dir(), 0o755)
	case 2:
		err = p.fs.Rename(dir(), dir())
	case 3:
		err = p.fs.Remove(dir())
	case 4:
		err = p.fs.RemoveAll([]string{dir(), name(), name()}[p.rng.IntN(3)])
	case 5:
		err = p.fs.Link(name(), name())
	case 6:
		f, err = p.fs.Create(name(), "")
	case 7:
		f, err = p.fs.OpenReadWrite(name(), "")
	case 8, 9:
		f, err = p.fs.OpenDir([]string{"/", dir()}[p.rng.IntN(2)])
	default:
		for _, f := range p.open[max(0, len(p.open)-5):] {
			seen += useFile(p.rng, keptOpen{f})
		}
	}

	if err == nil && f != nil {
		p.open = append(p.open, f)
	}
	return seen, err
}

// TestHandlesMatchPebble checks that writes and syncs through open handles behave as in Pebble's
// MemFS while files are renamed and removed. After each step it compares what a crash would leave
// in the two file systems, and verifies that the previous result of Synced has not changed.
func TestHandlesMatchPebble(t *testing.T) {
	for seed := range uint64(12) {
		ours := New()
		theirs := vfs.NewCrashableMem()
		a := process{fs: ours, rng: rand.New(rand.NewPCG(seed, 2))}
		b := process{
			fs: theirs, rng: rand.New(rand.NewPCG(seed, 2)),
		}
		copied := ours.Synced()
		was := dump(t, copied, "/")
		for i := range 120 {
			got, err := a.step()
			want, wantErr := b.step()
			if got != want || (err == nil) != (wantErr == nil) || dump(t, ours, "/") != dump(t, theirs, "/") {
				t.Fatalf("seed %d, step %d: results or trees differ: %v, want %v", seed, i, err, wantErr)
			}

			if dump(t, copied, "/") != was {
				t.Fatalf("seed %d, step %d modified an earlier copy", seed, i)
			}

			copied = ours.Synced()
			was = dump(t, copied, "/")
			if was != dump(t, theirs.CrashClone(vfs.CrashCloneCfg{}), "/") {
				t.Fatalf("seed %d, step %d: crash states differ", seed, i)
			}
		}
	}
}
