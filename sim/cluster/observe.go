package cluster

import (
	"fmt"
	"path"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master"
	"github.com/forebay/forebay/system/worker"
)

// This file has read-only accessors for checkers and reports. Code under test must not call them.

// Master returns the i-th master, or nil while it is down.
func (c *Cluster) Master(i int) *master.Master { return c.masters[i] }

// Worker returns the service on the i-th worker's node, or nil while it is down or starting. Each
// restart creates a new one.
func (c *Cluster) Worker(i int) *worker.Worker {
	if !c.Workers[i].Alive() {
		return nil
	}
	return c.workers[i]
}

// WorkerAddress returns the address under which the i-th worker registers.
func (c *Cluster) WorkerAddress(i int) string { return c.Workers[i].Name() + ":" + workerPort }

// ParseBackingFile returns the file version that a path on a worker's disk belongs to. data reports
// whether the path is the data file, which stores each byte at its file offset.
func ParseBackingFile(name string) (f dfs.FileVersion, data, ok bool) {
	var suffix string
	if _, err := fmt.Sscanf(path.Base(name), "%16x-%8x.%s", &f.Inode, &f.Version, &suffix); err != nil {
		return dfs.FileVersion{}, false, false
	}
	return f, suffix == "data", true
}

// OnDisk lists the file versions that have a data file on the i-th worker's disk. The worker need
// not be running.
func (c *Cluster) OnDisk(i int) (files []dfs.FileVersion) {
	fs := c.Workers[i].FS()
	dirs, _ := fs.List(tierDir) // a missing directory holds nothing
	for _, dir := range dirs {
		names, _ := fs.List(fs.PathJoin(tierDir, dir))
		for _, name := range names {
			if f, data, _ := ParseBackingFile(name); data {
				files = append(files, f)
			}
		}
	}
	return files
}
