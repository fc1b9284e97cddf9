package system

import (
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

const module = "github.com/forebay/forebay/"

// layers lists packages from the bottom up. A package may import packages of lower rows, and those
// under its own entry. The longest matching prefix selects the entry.
var layers = [][]string{
	{"system/dfs", "system/host", "system/registry", "system/version", "system/ordered", "system/compat"},
	{"system/testenv"},
	{"system/host/hosttest"},
	{"system/overload", "system/format", "system/packed", "system/worker/internal/slots"},
	{"system/metrics", "system/tracing", "system/proto", "system/worker/eviction"},
	{"system/rpc", "system/placement", "system/access"},
	{"system/config"},
	{"system/security"},
	{"system/journal", "system/ufs", "system/master/inodestore", "system/master/internal/mounttable",
		"system/master/internal/blockmap",
		"system/master/internal/workerregistry", "system/master/internal/cachelease",
		"system/worker/missratio",
		"system/worker/internal/hotness", "system/job"},
	{"system/snapshot"},
	{"system/journal/raftjournal", "system/journal/memjournal", "system/journal/journaltest", "system/ufs/local",
		"system/ufs/objectstore", "system/ufs/hdfs", "system/ufs/mem", "system/ufs/synthetic", "system/ufs/inventory",
		"system/worker/tier", "system/master/internal/namespace",
		"system/master/inodestore/inodestoretest"},
	{"system/format0"},
	{"system/ufs/s3", "system/ufs/gcs", "system/ufs/azure", "system/ufs/swift", "system/ufs/hf", "system/ufs/ufstest"},
	{"system/ufs/drivers", "system/ufs/probe", "system/worker/blockstore", "system/worker/prepared",
		"system/master/internal/metasync", "system/master/internal/bulk"},
	// The components of a leading master.
	{"system/master/internal/leadership", "system/master/internal/activity", "system/master/internal/authority"},
	{"system/master/internal/blockmanager", "system/master/internal/understore", "system/master/internal/sessions",
		"system/master/internal/accesstime"},
	{"system/master/internal/commit"},
	{"system/master/internal/coherence", "system/master/internal/persister", "system/master/internal/jobmaster"},
	{"system/master/internal/replication"},
	{"system/master/internal/ops"},
	{"system/master/internal/restore"},
	{"system/worker/internal/peers", "system/worker/internal/broadcast", "system/worker/internal/membership"},
	{"system/client", "system/worker/internal/dataserver"},
	{"system/client/admin", "system/client/filelock", "system/client/fuseclient", "system/client/jobclient",
		"system/client/hostclient", "system/worker/internal/handover"},
	{"system/master", "system/worker", "system/job/executor"},
	{"system/gateway", "fuse"},
	{"system/node", "system/sdk"},
	{"workloads"},
	{"sim"},
	{"sim/scenario/spec"},
	{"sim/scenario/internal/state"},
	{"sim/scenario/measure", "sim/scenario/internal/user"},
	{"sim/scenario/internal/tenants", "sim/scenario/internal/snapshots", "sim/scenario/internal/trees"},
	{"sim/scenario/internal/ops", "sim/scenario/internal/faults", "sim/scenario/internal/checks"},
	{"sim/scenario"},
	{"sim/shrink"},
	{"sim/saved"},
	{"sim/replay"},
	{"linearizability"},
	{"bench"},
	{"cmd", "paper"},
	{"docs/examples", "deploy"},
}

// researchDirs are the top-level directories that production code must not import.
var researchDirs = []string{"bench", "sim", "linearizability", "workloads", "results", "paper"}

func layerOf(pkg string) (level int, row string) {
	level = -1
	for i, names := range layers {
		for _, n := range names {
			if (pkg == n || strings.HasPrefix(pkg, n+"/")) && len(n) > len(row) {
				level, row = i, n
			}
		}
	}
	return level, row
}

// imports maps each package directory to the Forebay packages that its non-test files import.
func imports(t *testing.T) map[string][]string {
	t.Helper()
	out := map[string][]string{}
	err := filepath.WalkDir("..", func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() && strings.HasPrefix(d.Name(), ".") && d.Name() != ".." {
			return filepath.SkipDir
		}
		if !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return nil
		}

		f, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.ImportsOnly)
		if err != nil {
			return err
		}

		pkg := strings.TrimPrefix(filepath.ToSlash(filepath.Dir(path)), "../")
		for _, spec := range f.Imports {
			name, err := strconv.Unquote(spec.Path.Value)
			if err != nil {
				return err
			}
			if rest, ok := strings.CutPrefix(name, module); ok {
				out[pkg] = append(out[pkg], rest)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// TestLayers checks that no package imports a higher layer.
func TestLayers(t *testing.T) {
	all := imports(t)
	if len(all) < 15 {
		t.Fatalf("only %d packages found: the walk is broken", len(all))
	}

	for pkg, deps := range all {
		from, row := layerOf(pkg)
		if strings.HasPrefix(pkg, "system/") && from < 0 {
			t.Errorf("%s has no layer: add it to the table in this test", pkg)
		}
		for _, dep := range deps {
			to, other := layerOf(dep)
			if to > from || (to == from && row != other && !strings.HasPrefix(dep, pkg)) {
				t.Errorf("%s (layer %d) imports %s (layer %d): imports point down", pkg, from, dep, to)
			}
		}
	}
}

// TestProductionIsFreeOfResearch checks that production code does not link the simulator, checkers
// or benchmarks.
func TestProductionIsFreeOfResearch(t *testing.T) {
	for pkg, deps := range imports(t) {
		if !strings.HasPrefix(pkg, "system/") && !strings.HasPrefix(pkg, "cmd/forebay/") && pkg != "cmd/forebay" &&
			!strings.HasPrefix(pkg, "fuse") {
			continue
		}

		for _, dep := range deps {
			for _, o := range researchDirs {
				if dep == o || strings.HasPrefix(dep, o+"/") {
					t.Errorf("%s imports %s, which belongs to forebay-lab", pkg, dep)
				}
			}
		}
	}
}
