package spec

import (
	"fmt"

	"github.com/forebay/forebay/sim/store"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/snapshot"
)

// Tables describes the large, read-only files in the under store that the scan operation reads.
type Tables struct {
	Count int  `yaml:"count"`
	Size  Size `yaml:"size"`
}

// The layout of the tables, and limits on their number and size.
const (
	tablesPerDirectory = 100
	maxTables          = 100_000
	maxTableSize       = 1 << 40
)

// TablePath returns the path of the i-th table. It must match the patterns in dataset.
func TablePath(i int) dfs.Path {
	return dfs.Path(fmt.Sprintf("/tables/%04d/table-%05d", i/tablesPerDirectory, i))
}

// Dataset returns the tables as an under-store dataset.
func (t Tables) Dataset() store.Dataset {
	return store.Dataset{
		Dir: "tables/%04d", File: "table-%05d", Files: t.Count, PerDir: tablesPerDirectory, Size: int64(t.Size),
	}
}

// filesPerDirectory is the number of shared files in each directory.
const filesPerDirectory = 1000

// SharedPath returns the path of the i-th shared file. It must match the patterns in SharedDataset.
func SharedPath(i int) dfs.Path {
	return dfs.Path(fmt.Sprintf("/shared/%04d/file-%07d", i/filesPerDirectory, i))
}

// The directory and the name of the snapshot that Scenario.DatasetSnapshot asks for.
const (
	SharedDir      = dfs.Path("/shared")
	SharedSnapshot = "v1"
)

// ReadPath returns the path by which stat, read and list reach the i-th shared file.
func (s *Scenario) ReadPath(i int) dfs.Path {
	if !s.DatasetSnapshot {
		return SharedPath(i)
	}
	return SharedDir.Join(snapshot.DirName).Join(SharedSnapshot) + SharedPath(i)[len(SharedDir):]
}

// SharedDataset describes the read-only files that are in the under store before the run starts, so
// that the first access exercises metadata loading. They are generated on demand and use no memory.
func SharedDataset(files int, size int64) store.Dataset {
	return store.Dataset{Dir: "shared/%04d", File: "file-%07d", Files: files, PerDir: filesPerDirectory, Size: size}
}
