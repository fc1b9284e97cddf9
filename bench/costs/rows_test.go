//go:build e2e

package costs

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"slices"
	"syscall"

	"github.com/minio/minio-go/v7"
	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/bench/remotestore"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/jobclient"
)

const (
	smallBytes = 4 << 10
	// A GiB is extrapolated from files of these two sizes, which differ by one block.
	shorterBytes = 32 << 20
	longerBytes  = 96 << 20

	// samplesPerRound stays below the number of lookups in one directory that fetches a second
	// page of it.
	samplesPerRound = 7
)

// row is an operation in the tables. docs/reference/costs.md defines each.
type row struct {
	name  string
	large bool
	// creates has the directory listed before each sample, because an old listing costs requests.
	creates bool
	// paths makes the files for n samples, and returns the path for each.
	paths func(c *cluster, n, sizeBytes int) []string
	// before, if not nil, runs before each sample and is not counted.
	before func(fs fileSystem, name string, sizeBytes int) error
	run    func(fs fileSystem, name string, sizeBytes int) error
}

var rows = []row{
	{name: "warm small read", paths: cachedFiles, run: fileSystem.read},
	{name: "repeated small read", paths: cachedFiles, before: readAndEvict, run: fileSystem.read},
	{name: "cold small read", paths: uncachedFiles, run: fileSystem.read},
	{name: "open", paths: cachedFiles, before: fileSystem.stat, run: fileSystem.open},
	{name: "stat", paths: cachedFiles, run: fileSystem.stat},
	{name: "list 1,000 entries", paths: fullDirectories, before: fileSystem.stat, run: fileSystem.list},
	{name: "small create", paths: newNames, creates: true, run: fileSystem.write},
	{name: "mkdir", paths: newNames, creates: true, run: fileSystem.mkdir},
	{name: "rename", paths: uncachedFiles, run: fileSystem.rename},
	{name: "removal", paths: uncachedFiles, run: fileSystem.remove},
	{name: "warm read of 1 GiB", large: true, paths: cachedFiles, run: fileSystem.read},
	{name: "write of 1 GiB", large: true, paths: newNames, creates: true, run: fileSystem.write},
	{name: "100 scattered reads", paths: cachedLongFiles, run: fileSystem.scatter},
}

func readAndEvict(fs fileSystem, name string, sizeBytes int) error {
	return errors.Join(fs.read(name, sizeBytes), fs.evict(name))
}

// The sizes of one call. A read must fit the mount's readahead window, because only some versions
// of Linux enlarge their requests for a larger one.
const readBytes, writeBytes = 256 << 10, 1 << 20

// zeros is the content of all files, and buffer receives what is read.
var zeros, buffer = make([]byte, longerBytes), make([]byte, readBytes)

// newDirectory stores a new directory with files of the given sizes, has the leader load it, and
// returns the paths of the files.
func (c *cluster) newDirectory(sizes ...int) (names []string) {
	c.stored++
	for i, size := range sizes {
		key := fmt.Sprintf("%04d/%d", c.stored, i)
		_, err := c.bucket.PutObject(c.Context(), remotestore.StoredBucket, key, bytes.NewReader(zeros[:size]),
			int64(size), minio.PutObjectOptions{DisableMultipart: true, DisableContentSha256: true})
		c.must(err)
		names = append(names, path.Join("/", remotestore.StoredBucket, key))
	}

	_, err := c.setup.LoadMetadata(c.Context(), path.Dir(names[0]), false)
	c.must(err)
	return names
}

// cachedFiles share a directory, like the files of a data set.
func cachedFiles(c *cluster, n, sizeBytes int) []string {
	names := c.newDirectory(slices.Repeat([]int{sizeBytes}, n)...)
	for _, name := range names {
		status, err := c.setup.Stat(c.Context(), name)
		c.must(err)
		_, err = jobclient.For(c.setup).Cache(c.Context(), status, 1, nil)
		c.must(err)
	}
	return names
}

func cachedLongFiles(c *cluster, n, _ int) []string { return cachedFiles(c, n, longerBytes) }

// uncachedFiles each have their own directory, so that no sample is prefetched, and none finds its
// directory changed by the previous one. A second file keeps the directory from becoming empty.
func uncachedFiles(c *cluster, n, sizeBytes int) (names []string) {
	for range n {
		names = append(names, c.newDirectory(sizeBytes, smallBytes)[0])
	}
	return names
}

// newNames do not exist yet, and each have their own directory.
func newNames(c *cluster, n, _ int) (names []string) {
	for range n {
		names = append(names, c.newDirectory(smallBytes)[0]+".new")
	}
	return names
}

func fullDirectories(c *cluster, n, _ int) (names []string) {
	for range n {
		c.listed++
		dir, _, _ := dataSet.Directory(c.listed)
		_, err := c.setup.LoadMetadata(c.Context(), "/listed/"+dir, false)
		c.must(err)
		names = append(names, "/listed/"+dir)
	}
	return names
}

// fileSystem is a way to use Forebay. Only read and write use the size.
type fileSystem interface {
	// enter looks up the directory of a path, and returns the name to pass to the other methods.
	enter(path string) (name string, err error)
	read(name string, sizeBytes int) error
	write(name string, sizeBytes int) error
	scatter(name string, _ int) error
	open(name string, _ int) error
	stat(name string, _ int) error
	list(name string, _ int) error
	mkdir(name string, _ int) error
	rename(name string, _ int) error
	remove(name string, _ int) error
	// evict removes a file's data from the kernel's page cache.
	evict(name string) error
}

// readAll reads and closes a file.
func readAll(f io.ReadCloser, sizeBytes int) (err error) {
	for done := 0; done < sizeBytes && err == nil; done += len(buffer) {
		_, err = io.ReadFull(f, buffer[:min(len(buffer), sizeBytes-done)])
	}
	return errors.Join(err, f.Close())
}

// readScattered reads small pieces all over a file of longerBytes, and closes it.
func readScattered(f interface {
	io.ReaderAt
	io.Closer
}) (err error) {
	const reads, stride = 100, 960 << 10
	for i := int64(0); i < reads && err == nil; i++ {
		_, err = f.ReadAt(buffer[:smallBytes], (1+i*37%reads)*stride)
	}
	return errors.Join(err, f.Close())
}

// writeAll writes and closes a file.
func writeAll(f io.WriteCloser, sizeBytes int) (err error) {
	for done := 0; done < sizeBytes && err == nil; done += writeBytes {
		_, err = f.Write(zeros[:min(writeBytes, sizeBytes-done)])
	}
	return errors.Join(err, f.Close())
}

// mounted is a FUSE mount.
type mounted struct{ *cluster }

// enter changes the working directory. With an absolute path, the kernel would look up an ancestor
// whenever its entry had expired.
func (m mounted) enter(name string) (string, error) {
	return path.Base(name), os.Chdir(m.mount.Point() + path.Dir(name))
}

func (m mounted) read(name string, sizeBytes int) error {
	f, err := os.Open(name)
	if err != nil {
		return err
	}
	return readAll(f, sizeBytes)
}

func (m mounted) scatter(name string, _ int) error {
	f, err := os.Open(name)
	if err != nil {
		return err
	}
	return readScattered(f)
}

func (m mounted) write(name string, sizeBytes int) error {
	f, err := os.Create(name)
	if err != nil {
		return err
	}
	return writeAll(f, sizeBytes)
}

func (m mounted) list(name string, _ int) error {
	_, err := os.ReadDir(name)
	return err
}

func (m mounted) evict(name string) error {
	f, err := os.Open(name)
	if err != nil {
		return err
	}
	defer f.Close()
	return unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED)
}

func (m mounted) open(name string, _ int) error  { return m.read(name, 0) }
func (m mounted) stat(name string, _ int) error  { return syscall.Stat(name, &syscall.Stat_t{}) }
func (m mounted) mkdir(name string, _ int) error { return os.Mkdir(name, 0o755) }
func (m mounted) rename(name string, _ int) error {
	return syscall.Rename(name, name+".new")
}
func (m mounted) remove(name string, _ int) error { return os.Remove(name) }

// goClient is the Go client.
type goClient struct{ *cluster }

func (g goClient) enter(name string) (string, error) { return name, g.stat(path.Dir(name), 0) }

func (g goClient) read(name string, sizeBytes int) error {
	if sizeBytes == smallBytes {
		_, err := g.client.ReadFile(g.Context(), name)
		return err
	}

	f, err := g.client.Open(g.Context(), name)
	if err != nil {
		return err
	}
	return readAll(f, sizeBytes)
}

func (g goClient) scatter(name string, _ int) error {
	f, err := g.client.Open(g.Context(), name)
	if err != nil {
		return err
	}
	return readScattered(f)
}

func (g goClient) write(name string, sizeBytes int) error {
	if sizeBytes == smallBytes {
		return g.client.WriteFile(g.Context(), name, zeros[:sizeBytes])
	}

	f, err := g.client.Create(g.Context(), name)
	if err != nil {
		return err
	}
	return writeAll(f, sizeBytes)
}

func (g goClient) stat(name string, _ int) error {
	_, err := g.client.Stat(g.Context(), name)
	return err
}

func (g goClient) list(name string, _ int) error {
	for _, err := range g.client.List(g.Context(), name) {
		if err != nil {
			return err
		}
	}
	return nil
}

func (g goClient) open(name string, _ int) error  { return g.read(name, 0) }
func (g goClient) mkdir(name string, _ int) error { return g.client.Mkdir(g.Context(), name) }
func (g goClient) rename(name string, _ int) error {
	return g.client.Rename(g.Context(), name, name+".new")
}
func (g goClient) remove(name string, _ int) error {
	return g.client.Remove(g.Context(), name, client.RemoveOptions{})
}
func (g goClient) evict(string) error { return nil }
