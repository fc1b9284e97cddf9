package raftjournal

import (
	"archive/tar"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"path"
	"slices"
	"strings"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/host"
)

// A snapshot stream is a tar archive of a streamHead, the state's files under "state/", and a list
// of their CRC32Cs in the same order. Both ends process it in constant memory. Raft sends the size
// first, so streamSize computes it from the file sizes.
const (
	streamHeadName      = "snapshot"
	streamChecksumsName = "sums"
	streamPrefix        = stateDirName + "/"
	tarBlockBytes       = 512
	checksumBytes       = len("00000000\n")
	maxHeadBytes        = 1 << 20
	// maxChecksumsBytes bounds the checksum list that a receiver reads into memory. It allows over
	// a million files.
	maxChecksumsBytes = 16 << 20
)

// streamHead is the first entry of a stream.
type streamHead struct {
	Format     int
	StateIndex uint64
	// Files omitted because the receiver has them from an interrupted transfer.
	Reused []string `json:",omitempty"`
	Query  bool     `json:",omitempty"` // the stream only requests the receiver's inventory
}

const streamFormat = 1

// makeHead encodes a streamHead.
func makeHead(stateIndex uint64, reused []string) ([]byte, error) {
	return json.Marshal(streamHead{Format: streamFormat, StateIndex: stateIndex, Reused: reused})
}

// streamSize returns the number of bytes that writeStream writes.
func streamSize(fs fileSystem, dir string, stateIndex uint64, reused ...string) (int64, error) {
	head, err := makeHead(stateIndex, reused)
	if err != nil {
		return 0, err
	}

	entry := func(size int64) int64 { return tarBlockBytes + (size+tarBlockBytes-1)/tarBlockBytes*tarBlockBytes }
	total := entry(int64(len(head)))
	files := 0
	err = fs.walk(dir, "", func(rel string, size int64) error {
		if slices.Contains(reused, rel) {
			return nil
		}
		total += entry(size)
		files++
		return nil
	})
	return total + entry(int64(files*checksumBytes)) + 2*tarBlockBytes, err
}

// writeStream writes the state in dir to w, omitting the reused files. The caller must keep dir
// pinned (see snapshotStore.Open). Each file is read once, and checksummed as it is sent.
func writeStream(w io.Writer, fs fileSystem, dir string, stateIndex uint64, reused ...string) error {
	tw := tar.NewWriter(w)
	head, err := makeHead(stateIndex, reused)
	if err != nil {
		return err
	}

	if err := writeEntry(tw, streamHeadName, head); err != nil {
		return err
	}

	var checksums []byte
	err = fs.walk(dir, "", func(rel string, size int64) error {
		if slices.Contains(reused, rel) {
			return nil
		}
		sum, err := writeStreamFile(tw, fs, fs.PathJoin(dir, rel), streamPrefix+rel, size)
		checksums = fmt.Appendf(checksums, "%08x\n", sum)
		return err
	})
	if err != nil {
		return err
	}

	if err := writeEntry(tw, streamChecksumsName, checksums); err != nil {
		return err
	}
	return tw.Close()
}

// writeEntry writes a tar entry from memory.
func writeEntry(tw *tar.Writer, name string, data []byte) error {
	if err := tw.WriteHeader(tarHeader(name, int64(len(data)))); err != nil {
		return err
	}
	_, err := tw.Write(data)
	return err
}

// tarHeader returns a header in GNU format, which takes one block for any file size if the name has
// at most 100 bytes.
func tarHeader(name string, size int64) *tar.Header {
	return &tar.Header{Typeflag: tar.TypeReg, Name: name, Size: size, Mode: 0o644, Format: tar.FormatGNU}
}

// writeStreamFile writes exactly size bytes of file and returns their CRC32C. Checkpoint files are
// immutable, so a shorter file is an error.
func writeStreamFile(tw *tar.Writer, fs fileSystem, file, name string, size int64) (sum uint32, err error) {
	const maxName = 100
	if len(name) > maxName {
		return 0, fmt.Errorf("snapshot: %s: a name of more than %d bytes cannot be sent", name, maxName)
	}

	f, err := fs.Open(file, vfs.SequentialReadsOption)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()

	if err := tw.WriteHeader(tarHeader(name, size)); err != nil {
		return 0, err
	}

	hash := crc32.New(castagnoli)
	_, err = io.CopyN(io.MultiWriter(tw, hash), f, size)
	return hash.Sum32(), err
}

// receiver unpacks a stream that is written to it. Its pipe is unbuffered, so a slow disk throttles
// the sender. After a failure the next Write returns the error.
type receiver struct {
	pipe *io.PipeWriter
	done host.Event

	stateIndex uint64 // stateIndex and err are valid once done is set
	err        error
}

// newReceiver returns a receiver that unpacks into the new directory dir. partial holds the files
// of an interrupted transfer, if any.
func newReceiver(h host.Host, fs fileSystem, dir, partial string) *receiver {
	reader, writer := io.Pipe()
	r := &receiver{pipe: writer, done: h.NewEvent()}
	h.Go("receive snapshot", func() {
		defer r.done.Set()
		r.stateIndex, r.err = readStream(reader, fs, dir, partial)
		if r.err == nil {
			_, r.err = io.Copy(io.Discard, reader) // Discard the padding after the last entry.
		}
		_ = reader.CloseWithError(r.err) // makes the next Write fail
	})
	return r
}

// Write implements io.Writer.
func (r *receiver) Write(p []byte) (int, error) { return r.pipe.Write(p) }

// finish ends the stream, waits until it is unpacked, verified and synced, and returns the state
// index.
func (r *receiver) finish() (uint64, error) {
	_ = r.pipe.Close() // cannot fail
	_ = r.done.Wait(background)
	return r.stateIndex, r.err
}

// abort ends an incomplete stream and waits for the unpacking to stop. It reports whether the
// received files are worth keeping, which is the case if the stream failed rather than the disk.
func (r *receiver) abort() bool {
	_ = r.pipe.CloseWithError(io.ErrUnexpectedEOF) // cannot fail
	_ = r.done.Wait(background)
	var disk syscall.Errno
	return errors.Is(r.err, io.ErrUnexpectedEOF) && !errors.As(r.err, &disk)
}

// readStream unpacks a stream into the new directory dir and syncs it. After an error dir is
// incomplete, but each file in it is complete and synced.
func readStream(r io.Reader, fs fileSystem, dir, partial string) (stateIndex uint64, err error) {
	tr := tar.NewReader(r)
	var head streamHead
	data, err := readEntry(tr, streamHeadName, maxHeadBytes)
	if err != nil {
		return 0, err
	}

	if err := json.Unmarshal(data, &head); err != nil || head.Format != streamFormat {
		return 0, fmt.Errorf("snapshot stream: unsupported format %d (%v): check the masters' versions",
			head.Format, err)
	}
	if head.Query {
		return 0, inventoryError(fs, partial)
	}
	if err := fs.MkdirAll(dir, 0o755); err != nil {
		return 0, err
	}
	if err := linkReusedFiles(fs, partial, dir, head.Reused); err != nil {
		return 0, err
	}

	checksums, err := readFiles(tr, fs, dir)
	if err != nil {
		return 0, err
	}
	return head.StateIndex, verifyChecksums(tr, checksums)
}

// readEntry reads the next tar entry, which must have the given name and at most limit bytes.
func readEntry(tr *tar.Reader, name string, limit int64) ([]byte, error) {
	h, err := tr.Next()
	if err != nil {
		return nil, fmt.Errorf("snapshot stream: %w", err)
	}
	if h.Name != name || h.Size > limit {
		return nil, fmt.Errorf("snapshot stream: found %q of %d bytes, want %q", h.Name, h.Size, name)
	}
	return io.ReadAll(tr)
}

// readFiles unpacks the state's files, returns their checksums, and leaves tr at the checksum list.
func readFiles(tr *tar.Reader, fs fileSystem, dir string) (checksums []byte, err error) {
	// Sync each directory once, at the end.
	dirs := map[string]bool{dir: true}
	for {
		h, err := tr.Next()
		if err != nil {
			return nil, fmt.Errorf("snapshot stream: %w", err)
		}

		if h.Name == streamChecksumsName {
			if h.Size > maxChecksumsBytes {
				return nil, fmt.Errorf("snapshot stream: %d bytes of checksums", h.Size)
			}
			break
		}

		// The stream may be damaged, so reject names that escape dir.
		rel := strings.TrimPrefix(h.Name, streamPrefix)
		if h.Typeflag != tar.TypeReg || rel == h.Name || !isLocalPath(rel) {
			return nil, fmt.Errorf("snapshot stream: invalid file name or type for entry %q", h.Name)
		}

		name := fs.PathJoin(dir, rel)
		for parent := fs.PathDir(name); !dirs[parent]; parent = fs.PathDir(parent) {
			dirs[parent] = true
		}

		sum, err := readStreamFile(tr, fs, name)
		if err != nil {
			return nil, err
		}
		checksums = fmt.Appendf(checksums, "%08x\n", sum)
	}

	for d := range dirs {
		if err := fs.syncDir(d); err != nil {
			return nil, err
		}
	}
	return checksums, nil
}

// isLocalPath reports whether rel is a clean relative path that lies strictly inside its base
// directory.
func isLocalPath(rel string) bool {
	return rel != "" && rel != "." && rel == path.Clean(rel) && rel[0] != '/' && !strings.HasPrefix(rel, "..")
}

// readStreamFile creates and syncs one file, and returns the CRC32C of the received bytes.
func readStreamFile(tr *tar.Reader, fs fileSystem, name string) (sum uint32, err error) {
	if err := fs.MkdirAll(fs.PathDir(name), 0o755); err != nil {
		return 0, err
	}

	f, err := fs.Create(name, vfs.WriteCategoryUnspecified)
	if err != nil {
		return 0, err
	}

	// Sync gradually, because one large sync would stall other I/O.
	f = vfs.NewSyncingFile(f, vfs.SyncingFileOptions{BytesPerSync: 512 << 10})
	defer func() { err = errors.Join(err, f.Close()) }()

	hash := crc32.New(castagnoli)
	// Hash first, because a vfs.File may modify the buffer that it writes.
	if _, err := io.Copy(io.MultiWriter(hash, f), tr); err != nil {
		return 0, errors.Join(err, fs.Remove(name)) // Keep only complete files.
	}
	return hash.Sum32(), f.Sync()
}

// verifyChecksums compares got with the sender's checksum list. TCP's checksum is too weak for
// gigabytes of data.
func verifyChecksums(tr *tar.Reader, got []byte) error {
	want, err := io.ReadAll(tr)
	if err != nil {
		return fmt.Errorf("snapshot stream: %w", err)
	}
	if string(got) != string(want) {
		return errors.New("snapshot stream: a file does not match its checksum")
	}
	if _, err := tr.Next(); err != io.EOF {
		return fmt.Errorf("snapshot stream: unexpected data after the checksums (%v)", err)
	}
	return nil
}
