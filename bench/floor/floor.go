// Package floor is the least that a FUSE file system with checksums can do for a cached small file:
// go-fuse, one pread(2) and one CRC. It keeps all names in memory, and never revalidates them.
// Experiments show it as the limit for a FUSE mount on their machine.
package floor

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"
)

// Variables in the environment of the daemon.
const (
	dirEnv   = "FOREBAY_LAB_FLOOR_DIR"
	pointEnv = "FOREBAY_LAB_FLOOR_POINT"
)

// The files in the daemon's directory.
const (
	dataFile  = "data"  // the contents of all files
	indexFile = "index" // a JSON array of records
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// record locates a file in dataFile.
type record struct {
	Path   string
	Offset int64
	Length int
	CRC    uint32
}

// Pack stores the files with the given relative paths in dir, which must exist.
func Pack(dir string, paths []string, content func(path string) []byte) error {
	f, err := os.Create(filepath.Join(dir, dataFile))
	if err != nil {
		return err
	}

	w := bufio.NewWriter(f)
	var records []record
	var offset int64
	for _, path := range paths {
		data := content(path)
		_, _ = w.Write(data) // Flush returns the error.
		records = append(records, record{path, offset, len(data), crc32.Checksum(data, castagnoli)})
		offset += int64(len(data))
	}

	index, err := json.Marshal(records)
	if err := errors.Join(err, w.Flush(), f.Sync(), f.Close()); err != nil {
		return fmt.Errorf("pack files for the floor: %w", err)
	}
	return os.WriteFile(filepath.Join(dir, indexFile), index, 0o600)
}

// Command returns a daemon that serves the files in dir at a mount point, until that is unmounted.
// They can be opened and read, but not listed. The program must call RunIfChild.
func Command(dir, point string) (*exec.Cmd, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}

	cmd := exec.Command(self)
	cmd.Env = append(os.Environ(), dirEnv+"="+dir, pointEnv+"="+point)
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM, Setpgid: true}
	return cmd, nil
}

// RunIfChild runs the daemon and exits if this process is a Command. Call it first thing in main,
// or in TestMain.
func RunIfChild() {
	dir := os.Getenv(dirEnv)
	if dir == "" {
		return
	}

	if err := serve(dir, os.Getenv(pointEnv)); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	os.Exit(0)
}

func serve(dir, point string) error {
	index, err := os.ReadFile(filepath.Join(dir, indexFile))
	if err != nil {
		return err
	}

	var records []record
	if err := json.Unmarshal(index, &records); err != nil {
		return err
	}

	data, err := os.Open(filepath.Join(dir, dataFile))
	if err != nil {
		return err
	}
	defer data.Close()

	server, err := fuse.NewServer(newFileSystem(data, records), point,
		&fuse.MountOptions{Name: "floor", DirectMount: true, MaxBackground: 128, DisableXAttrs: true})
	if err != nil {
		return err
	}
	server.Serve()
	return nil
}
