package staging

import (
	"encoding/json"
	"fmt"
	"io"
	"path/filepath"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/disk"
)

// claimPrefix begins the names of the files that have a Claim, as JSON.
const claimPrefix = "claim-"

// Claim is the empty object with which an exclusive create has taken a name, after the file has
// got content that is not flushed. If the daemon is killed, that object would look like a result.
type Claim struct {
	Cluster dfs.ClusterID
	Path    dfs.Path
	Version dfs.FileVersion
}

// NoteClaim records c until forget is called. After a failure, a crash leaves the object.
func (d *Dir) NoteClaim(c Claim) (forget func()) {
	path := filepath.Join(d.Path, fmt.Sprintf("%s%x-%x", claimPrefix, uint64(c.Cluster), uint64(c.Version.Inode)))
	file, err := disk.CreateScratch(d.disk, path)
	if err != nil {
		return func() {}
	}

	encoded, _ := json.Marshal(c) // It has only strings and numbers.
	_, _ = file.WriteAt(encoded, 0)
	return func() {
		_ = d.disk.Remove(path)
		_ = file.Close()
	}
}

// EndDeadClaims calls end for each claim in cluster whose daemon has died. It forgets the claims for
// which end returns true.
func EndDeadClaims(files vfs.FS, dir string, cluster dfs.ClusterID, end func(Claim) bool) {
	names, _ := files.List(dir)
	for _, name := range names {
		path := filepath.Join(dir, name)
		if !strings.HasPrefix(name, claimPrefix) || !disk.IsAbandoned(files, path) {
			continue
		}

		var c Claim
		if err := readJSON(files, path, &c); err != nil || (c.Cluster == cluster && end(c)) {
			_ = files.Remove(path)
		}
	}
}

// readJSON decodes a small file of the staging directory.
func readJSON(files vfs.FS, path string, into any) error {
	f, err := disk.OpenScratch(files, path)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	return json.NewDecoder(io.NewSectionReader(f, 0, maxDestinationBytes)).Decode(into)
}
