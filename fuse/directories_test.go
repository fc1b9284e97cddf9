package fuse

import (
	"os"
	"path/filepath"
	"testing"
	"time"
)

// TestLongListing: a listing makes no nodes beyond its bound, and the files behind it are all there, also beside those that are pushed.
func TestLongListing(t *testing.T) {
	const files, told = 40, 10
	c := cluster(t)
	want := manyFiles(t, c, files)
	for _, profile := range []Profile{General, Dataset} {
		m := mounted(t, c, Options{Root: "/set", Profile: profile, told: told})
		entries, err := os.ReadDir(m.point)
		ok(t, err)
		nodes := 0
		m.f.tree.after(rootNode, 2*files, func(*node) bool { nodes++; return true })
		if len(entries) != files || nodes != told {
			t.Fatalf("%s: %d entries have made %d nodes, want %d and %d", profile, len(entries), nodes, files, told)
		}
		for i, e := range entries {
			holds(t, filepath.Join(m.point, e.Name()), string(want[i]))
		}
	}
}

// TestDirectoryMadeAnew: one machine makes the directory of checkpoints anew, and another, whose kernel believes in the old one, writes there at once.
func TestDirectoryMadeAnew(t *testing.T) {
	c, _ := clusterOf(t, 1, 2)
	here, there := mount(t, c[0], Options{valid: time.Minute}), mount(t, c[1], Options{})
	for name, lists := range map[string]bool{"/opened": false, "/listed": true} {
		ok(t, os.Mkdir(here+name, 0o755), os.Remove(there+name), os.Mkdir(there+name, 0o755))
		if lists {
			put(t, there+name+"/f", "")
			_, err := os.ReadDir(here + name)
			ok(t, err)
		}
		f := both(t, here+name+"/f", os.O_CREATE)
		say(t, f, "weights")
		wantErr(t, "mkdir, which looks the name up", os.Mkdir(here+name, 0o755), os.ErrExist)
		ok(t, f.Close())
		holds(t, there+name+"/f", "weights")
	}
}
