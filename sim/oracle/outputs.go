package oracle

import (
	"maps"
	"slices"

	"github.com/forebay/forebay/system/dfs"
)

// OutputOrder checks that a job's output does not look finished in the under store before it is: a
// marker, or a directory that a rename publishes, never appears before its files.
type OutputOrder struct {
	Log     *Log
	pending map[dfs.Path]*Output // by the path that has not appeared yet
}

// Output is what must be in the under store when a marker or a directory appears there.
type Output struct {
	Client int
	Files  map[dfs.Path]*File // by their final paths
	// Acknowledged is set once the request that publishes the output has succeeded.
	Acknowledged bool
}

// Expect records, before the request is sent, that p will announce out.
func (o *OutputOrder) Expect(p dfs.Path, out *Output) {
	if o.pending == nil {
		o.pending = map[dfs.Path]*Output{}
	}
	o.pending[p] = out
}

// Appeared must be called at the instant at which p appears in the under store. isStored reports
// whether the store has the given content at a path.
func (o *OutputOrder) Appeared(p dfs.Path, isStored func(dfs.Path, *File) bool) {
	out := o.pending[p]
	if out == nil {
		return
	}

	delete(o.pending, p)
	for _, file := range slices.Sorted(maps.Keys(out.Files)) {
		if !isStored(file, out.Files[file]) {
			o.Log.Report("output-order", "client %d: %s has appeared in the under store before %s", out.Client, p, file)
			return
		}
	}
}

// CheckAllAppeared checks, after a run without faults, that no output is still held back.
func (o *OutputOrder) CheckAllAppeared() {
	for _, p := range slices.Sorted(maps.Keys(o.pending)) {
		if out := o.pending[p]; out.Acknowledged {
			o.Log.Report("output-order", "client %d: %s has never appeared in the under store", out.Client, p)
		}
	}
}
