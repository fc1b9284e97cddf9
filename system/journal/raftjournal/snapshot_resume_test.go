package raftjournal

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/host/disk"
	"github.com/forebay/forebay/system/host/sockets"
	"github.com/forebay/forebay/system/journal"
	"github.com/forebay/forebay/system/testenv"
)

// filesMachine is a state machine whose checkpoint is a fixed set of files.
type filesMachine struct {
	nullMachine
	fs       fileSystem
	files    map[string][]byte
	restored atomic.Bool
}

func newFilesMachine() *filesMachine {
	m := &filesMachine{fs: fileSystem{disk.Real}, files: map[string][]byte{}}
	rng := rand.NewChaCha8([32]byte{1})
	for i := range 8 {
		m.files[fmt.Sprintf("sub/%d", i)] = make([]byte, 256<<10)
		_, _ = rng.Read(m.files[fmt.Sprintf("sub/%d", i)])
	}
	return m
}

func (m *filesMachine) Checkpoint(dir string) (uint64, error) {
	index := m.applied.Load()
	if err := m.fs.MkdirAll(filepath.Join(dir, "sub"), 0o755); err != nil {
		return 0, err
	}
	for rel, data := range m.files {
		if err := m.fs.writeFile(filepath.Join(dir, rel), data); err != nil {
			return 0, err
		}
	}
	return index, m.fs.writeFile(filepath.Join(dir, "index"), []byte(fmt.Sprint(index)))
}

func (m *filesMachine) Restore(dir string) error {
	for rel, data := range m.files {
		if got, err := m.fs.readFile(filepath.Join(dir, rel)); err != nil || !bytes.Equal(got, data) {
			return fmt.Errorf("%s: %d bytes, %v", rel, len(got), err)
		}
	}

	text, err := m.fs.readFile(filepath.Join(dir, "index"))
	if err != nil {
		return err
	}

	var index uint64
	if _, err := fmt.Sscan(string(text), &index); err != nil {
		return err
	}

	m.applied.Store(index)
	m.restored.Store(true)
	return nil
}

// breakingProxy forwards connections to address and counts the bytes sent. It closes a connection
// once that has carried limit bytes, but does so at most cuts times.
func breakingProxy(t *testing.T, address string, cuts int64, limit int64) (front string, carried *atomic.Int64) {
	l, err := sockets.Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })

	carried = new(atomic.Int64)
	var cut atomic.Int64
	go func() {
		for {
			from, err := l.Accept()
			if err != nil {
				return
			}

			go func() {
				defer from.Close()
				to, err := sockets.Dial(context.Background(), address)
				if err != nil {
					return
				}
				defer to.Close()

				go func() { _, _ = io.Copy(from, to); _ = from.Close() }()
				n, err := io.Copy(to, io.LimitReader(from, limit))
				carried.Add(n)
				if err == nil && n == limit && cut.Add(1) > cuts {
					n, _ = io.Copy(to, from)
					carried.Add(n)
				}
			}()
		}
	}()
	return l.Addr().String(), carried
}

// TestSnapshotTransferResumes checks that a transfer that is interrupted twice does not resend
// complete files.
func TestSnapshotTransferResumes(t *testing.T) { testenv.Virtual(t, testSnapshotTransferResumes) }

func testSnapshotTransferResumes(t *testing.T) {
	c := newCluster(t, 1, func(config *Config) { config.TrailingLogs = 1 })
	open := func(i int) *filesMachine {
		t.Helper()
		m := newFilesMachine()
		if _, err := c.Open(i, m); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = c.running[i].stop(nil) })
		return m
	}

	open(0)
	leader := awaitLeader(t, c.running[:1])
	for range 20 { // Fill several segments, so that the snapshot trims some.
		if err := propose(t, c.running[leader], strings.Repeat("x", 1000)); err != nil {
			t.Fatal(err)
		}
	}

	if _, err := c.running[leader].Snapshot(testContext(t)); err != nil {
		t.Fatal(err)
	}

	const whole = 8 * 256 << 10
	m := open(1)

	// Break the transfer twice, each time after three files and part of a fourth.
	front, carried := breakingProxy(t, c.members[1].Address, 2, whole*5/12)
	if err := c.running[leader].Add(testContext(t), journal.Member{ID: c.members[1].ID, Address: front}); err != nil {
		t.Fatal(err)
	}

	testenv.Until(t, "the snapshot is installed", m.restored.Load)
	c.Kill(1) // Close the connections, so that the proxy counts all bytes.

	for end := time.Now().Add(10 * time.Second); carried.Load() < whole &&
		time.Now().Before(end); time.Sleep(time.Millisecond) {
	}

	if got := carried.Load(); got < whole || got > whole*3/2 {
		t.Errorf("%d KiB were sent for a snapshot of %d", got>>10, whole>>10)
	}
}

// randomTree returns files with sizes around minReusedFileBytes.
func randomTree(rnd *rand.Rand) map[string][]byte {
	files := map[string][]byte{}
	for i := range 1 + rnd.IntN(8) {
		name := fmt.Sprintf("f%d", i)
		if rnd.IntN(2) == 0 {
			name = "sub/" + name
		}
		files[name] = bytes.Repeat([]byte{byte(rnd.IntN(3))}, rnd.IntN(3*minReusedFileBytes))
	}
	return files
}

// TestResumeAfterAnyInterruption checks that after several interrupted transfers of a changing
// snapshot, the final transfer yields exactly the last snapshot, and that streamSize is exact
// throughout.
func TestResumeAfterAnyInterruption(t *testing.T) {
	all := 0
	for seed := range uint64(40) {
		rnd := rand.New(rand.NewPCG(seed, 1))
		sender, receiver := fileSystem{vfs.NewMem()}, fileSystem{vfs.NewMem()}
		files := randomTree(rnd)
		sent := 0
		for attempt := 0; ; attempt++ {
			from, to := fmt.Sprintf("/state%d", attempt), fmt.Sprintf("/in%d", attempt)
			makeTree(t, sender, from, files)
			kept, err := matchingFiles(sender, from, parseInventory(inventoryError(receiver, "/broken")))
			if err != nil {
				t.Fatal(err)
			}

			var stream bytes.Buffer
			if err := writeStream(&stream, sender, from, 7, kept...); err != nil {
				t.Fatal(err)
			}
			if size, err := streamSize(sender, from, 7, kept...); err != nil || size != int64(stream.Len()) {
				t.Fatalf("seed %d: streamSize is %d, but the stream has %d bytes: %v", seed, size, stream.Len(), err)
			}

			sent += len(kept)
			if attempt == 4 {
				if index, err := readStream(&stream, receiver, to, "/broken"); err != nil || index != 7 {
					t.Fatalf("seed %d: index %d: %v", seed, index, err)
				}
				wantTree(t, receiver, to, files)
				break
			}

			// Cut before the trailing tar padding, whose loss would not be an error.
			cut := stream.Bytes()[:rnd.IntN(stream.Len()-3*tarBlockBytes)]
			if _, err := readStream(bytes.NewReader(cut), receiver, to, "/broken"); err == nil {
				t.Fatalf("seed %d: accepted %d of %d bytes as a snapshot", seed, len(cut), stream.Len())
			}
			if err := receiver.RemoveAll("/broken"); err != nil { // Imitate snapshotSink.Cancel.
				t.Fatal(err)
			}

			if receiver.exists(to) {
				if err := receiver.Rename(to, "/broken"); err != nil {
					t.Fatal(err)
				}
			}

			for name := range files { // Change some files for the next snapshot.
				if rnd.IntN(4) == 0 {
					files[name] = append(bytes.Clone(files[name]), byte(attempt))
				}
			}
		}
		all += sent
	}

	if all == 0 {
		t.Error("no file was ever reused")
	}
}

// TestInvalidInventories checks how the leader handles a follower's list of the files that it kept
// from an interrupted snapshot transfer. With a missing or truncated list, every file is sent.
// Names outside the snapshot are ignored.
func TestInvalidInventories(t *testing.T) {
	fs := fileSystem{vfs.NewMem()}
	makeTree(t, fs, "/state", map[string][]byte{"a": []byte("x"), "folder/b": []byte("x")})
	makeTree(t, fs, "/", map[string][]byte{"secret": []byte("x")})
	sum, err := fileDigest(fs, "/state/a")
	if err != nil {
		t.Fatal(err)
	}

	whole := inventoryPrefix + fmt.Sprintf(`{"a":%q,"../secret":%q,"/secret":%q,"none":%q,"folder":%q,"":""}`,
		sum, sum, sum, sum, sum)
	for name, c := range map[string]struct {
		response error
		want     string
	}{
		"nothing":        {nil, ""},
		"another error":  {errors.New("no space left"), ""},
		"half a list":    {errors.New(whole[:len(whole)-20]), ""},
		"whole, wrapped": {errors.New("rpc error: " + whole + " (from m2)"), "a"},
	} {
		kept, err := matchingFiles(fs, "/state", parseInventory(c.response))
		if got := strings.Join(kept, " "); err != nil || got != c.want {
			t.Errorf("%s: would omit %q: %v", name, got, err)
		}
	}
}
