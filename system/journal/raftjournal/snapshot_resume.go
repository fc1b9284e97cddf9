package raftjournal

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
)

// An interrupted snapshot transfer resumes at file granularity. hashicorp/raft always resends the
// whole snapshot, and a follower can respond only with an error. Before a retry, the leader
// therefore sends an inventory query disguised as a snapshot. The follower rejects it with an error
// that lists the complete files it has received, with their SHA-256 digests. The leader then omits
// matching files from the stream. This also works for a newer snapshot, which shares most files
// with its predecessor.

// partialDir returns the directory that holds the complete files of the last interrupted transfer.
// The next start removes it.
func (s *snapshotStore) partialDir() string { return s.fs.PathJoin(s.dir, "broken"+temporarySuffix) }

// Limits of an inventory. Small files are cheaper to resend than to list.
const (
	maxInventoryFiles  = 4096
	minReusedFileBytes = 16 << 10
)

// inventoryPrefix precedes the inventory in the follower's error message.
const inventoryPrefix = "files already received: "

// inventoryError returns the follower's response to an inventory query: an error that lists the
// files in partial.
func inventoryError(fs fileSystem, partial string) error {
	have := map[string]string{}
	if fs.exists(partial) {
		err := fs.walk(partial, "", func(rel string, size int64) error {
			if size < minReusedFileBytes || len(have) == maxInventoryFiles {
				return nil
			}
			sum, err := fileDigest(fs, fs.PathJoin(partial, rel))
			have[rel] = sum
			return err
		})
		if err != nil {
			return err
		}
	}

	list, err := json.Marshal(have)
	if err != nil {
		return err
	}
	return errors.New(inventoryPrefix + string(list))
}

// parseInventory extracts the file digests from a follower's error. It returns nil if there are
// none.
func parseInventory(response error) (have map[string]string) {
	if response == nil {
		return nil
	}
	if _, list, ok := strings.Cut(response.Error(), inventoryPrefix); ok {
		_ = json.NewDecoder(strings.NewReader(list)).Decode(&have) // A truncated list is treated as empty.
	}
	return have
}

// linkReusedFiles links the files that the leader omitted from partial into dir.
func linkReusedFiles(fs fileSystem, partial, dir string, reused []string) error {
	for _, rel := range reused {
		if !isLocalPath(rel) {
			return fmt.Errorf("snapshot stream: invalid file name %q", rel)
		}

		to := fs.PathJoin(dir, rel)
		if err := fs.MkdirAll(fs.PathDir(to), 0o755); err != nil {
			return err
		}
		if err := vfs.LinkOrCopy(fs.FS, fs.PathJoin(partial, rel), to); err != nil {
			return err
		}
		if err := fs.syncDir(fs.PathDir(to)); err != nil {
			return err
		}
	}
	return nil
}

// matchingFiles returns the files in a follower's inventory that dir has with the same content. It
// uses SHA-256 rather than CRC32C, because a collision would make the members' states diverge.
func matchingFiles(fs fileSystem, dir string, have map[string]string) (reused []string, err error) {
	for rel, theirs := range have {
		if !isLocalPath(rel) {
			continue
		}

		name := fs.PathJoin(dir, rel)
		if info, err := fs.Stat(name); err != nil || info.IsDir() {
			// Skip a file that this snapshot lacks. An error here would make every later transfer
			// fail too.
			continue
		}

		ours, err := fileDigest(fs, name)
		if err != nil {
			return nil, err
		}
		if ours == theirs {
			reused = append(reused, rel)
		}
	}

	slices.Sort(reused)
	return reused, nil
}

// fileDigest returns the SHA-256 of a file in hexadecimal.
func fileDigest(fs fileSystem, name string) (sum string, err error) {
	f, err := fs.Open(name, vfs.SequentialReadsOption)
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	hash := sha256.New()
	_, err = io.Copy(hash, f)
	return hex.EncodeToString(hash.Sum(nil)), err
}

// resumingTransport resumes interrupted snapshot transfers.
type resumingTransport struct {
	*raft.NetworkTransport
	fs          fileSystem
	interrupted *sync.Map // the IDs of members whose last transfer failed
}

// InstallSnapshot implements raft.Transport.
func (t resumingTransport) InstallSnapshot(
	id raft.ServerID, target raft.ServerAddress, args *raft.InstallSnapshotRequest,
	resp *raft.InstallSnapshotResponse, data io.Reader,
) error {
	request := *args
	if reader, ours := data.(*snapshotReader); ours {
		if _, again := t.interrupted.Load(id); again {
			if err := t.omitReceivedFiles(id, target, &request, reader); err != nil {
				return err
			}
		}
	}

	err := t.NetworkTransport.InstallSnapshot(id, target, &request, resp, data)
	if err != nil {
		t.interrupted.Store(id, true)
	} else {
		t.interrupted.Delete(id)
	}
	return err
}

// omitReceivedFiles queries a member's inventory and removes the matching files from the request.
func (t resumingTransport) omitReceivedFiles(
	id raft.ServerID, target raft.ServerAddress, args *raft.InstallSnapshotRequest, reader *snapshotReader,
) error {
	query, err := makeInventoryQuery()
	if err != nil {
		return err
	}

	request := *args
	request.Size = int64(len(query))
	var ignored raft.InstallSnapshotResponse
	have := parseInventory(t.NetworkTransport.InstallSnapshot(id, target, &request, &ignored, bytes.NewReader(query)))
	dir := reader.snapshot.stateDir(t.fs)
	index := reader.snapshot.manifest.StateIndex
	reader.reused, err = matchingFiles(t.fs, dir, have)
	if err != nil || len(reader.reused) == 0 {
		return err
	}

	args.Size, err = streamSize(t.fs, dir, index, reader.reused...)
	return err
}

// makeInventoryQuery returns a stream that consists of only a header.
func makeInventoryQuery() ([]byte, error) {
	head, err := json.Marshal(streamHead{Format: streamFormat, Query: true})
	if err != nil {
		return nil, err
	}
	var b bytes.Buffer
	tw := tar.NewWriter(&b)
	err = writeEntry(tw, streamHeadName, head)
	return b.Bytes(), errors.Join(err, tw.Close())
}
