//go:build e2e

package node

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/worker/blockstore"
)

// readerHost opens files as a given user, and counts its client's lookups. Its clock is stopped, so
// that locations do not expire by chance.
type readerHost struct {
	*host.Real
	uid     int
	started time.Time
	elapsed atomic.Int64

	lookups, segmentExtents atomic.Int64
}

func (h *readerHost) Now() time.Time { return h.started.Add(time.Duration(h.elapsed.Load())) }

// becomeUser makes the kernel check the calling goroutine's file accesses for h.uid.
func (h *readerHost) becomeUser() (undo func()) {
	runtime.LockOSThread()
	_ = unix.Setfsuid(h.uid)
	return func() {
		_ = unix.Setfsuid(os.Geteuid())
		runtime.UnlockOSThread()
	}
}

func (h *readerHost) OpenFile(path string) (host.ReadOnlyFile, error) {
	defer h.becomeUser()()
	return h.Real.OpenFile(path)
}

func (h *readerHost) ReadFileAt(path string, p []byte, offset int64) (int, error) {
	defer h.becomeUser()()
	return h.Real.ReadFileAt(path, p, offset)
}

func (h *readerHost) Dial(target string, options ...grpc.DialOption) (host.Conn, error) {
	return h.Real.Dial(target, append(options, grpc.WithChainUnaryInterceptor(h.count),
		grpc.WithChainStreamInterceptor(h.countPlaces))...)
}

func (h *readerHost) countPlaces(
	ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer,
	options ...grpc.CallOption,
) (grpc.ClientStream, error) {
	stream, err := open(ctx, desc, conn, method, options...)
	return placeCounter{stream, h}, err
}

type placeCounter struct {
	grpc.ClientStream
	h *readerHost
}

func (s placeCounter) RecvMsg(m any) error {
	err := s.ClientStream.RecvMsg(m)
	if page, ok := m.(*rpc.ReadPage); ok && err == nil && filepath.Ext(page.Place.GetPath()) == ".pack" {
		s.h.lookups.Add(1)
		if !page.Place.Packed || page.Place.DescriptorToken != nil {
			s.h.segmentExtents.Add(1)
		}
	}
	return err
}

func (h *readerHost) count(
	ctx context.Context, method string, request, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker,
	options ...grpc.CallOption,
) error {
	err := invoke(ctx, method, request, reply, conn, options...)
	switch response := reply.(type) {
	case *proto.ReadFilesResponse:
		for _, f := range response.Files {
			h.lookups.Add(int64(min(len(f.Segment), 1)))
		}
	case *proto.OpenLocalResponse:
		if filepath.Ext(response.Path) == ".pack" {
			h.segmentExtents.Add(1)
		}
	}
	return err
}

// packedReads is a cluster with packed files, and a client that reads them.
type packedReads struct {
	*testing.T
	dir           string
	h             *readerHost
	owner, reader *client.Client
	store         *blockstore.Store
	files         []*dfs.FileStatus
}

func packedContent(length int64) []byte {
	return bytes.Repeat(fmt.Appendf(nil, "%d,", length), int(length))[:length]
}

func newPackedReads(t *testing.T, uid int, lengths ...int64) *packedReads {
	r := &packedReads{T: t, dir: t.TempDir(), h: &readerHost{Real: host.NewReal(), uid: uid, started: time.Now()}}
	r.ok(os.Chmod(filepath.Dir(r.dir), 0o755)) // Only Forebay's own modes may keep a user out.
	c, owner := up(t, UpConfig{Dir: r.dir, Masters: 1, Workers: 1, Port: basePort(t), Capacity: "256MiB"})
	t.Cleanup(func() { down(t, c, owner) })
	r.owner = owner
	r.store = c.workers[0].worker.Store()

	var err error
	r.reader, err = hostclient.On(r.h, client.Config{Masters: c.Masters(), Identity: dfs.Identity{User: "ann"}})
	r.ok(err)
	t.Cleanup(func() { _ = r.reader.Close() })

	for _, length := range lengths {
		r.files = append(r.files, r.cache(length))
	}
	return r
}

func (r *packedReads) ok(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

// cache creates a file in the under store, and waits until the worker has fetched it.
func (r *packedReads) cache(length int64) *dfs.FileStatus {
	path := fmt.Sprint("/", length)
	r.ok(r.owner.WriteFile(r.Context(), path, packedContent(length), client.WithWriteType(dfs.WriteThrough)))
	testenv.Until(r.T, path+" is read locally", func() bool {
		before := r.owner.Stats().BytesLocal
		_, err := r.owner.ReadFile(r.Context(), path)
		return err == nil && r.owner.Stats().BytesLocal == before+length
	})

	s, err := r.reader.Stat(r.Context(), path)
	r.ok(err)
	return s
}

// read reads a file as a FUSE mount does, and reports whether ReadSmallFile has served it.
func (r *packedReads) read(s *dfs.FileStatus) bool {
	got := make([]byte, s.Length)
	served := fuseclient.For(r.reader).ReadSmallFile(r.Context(), s, got, 0)

	var err error
	if !served {
		var f *client.File
		f, err = r.reader.OpenStatus(r.Context(), s, fuseclient.ForKernel())
		if err == nil {
			defer f.Close()
			_, err = io.ReadFull(f, got)
		}
	}

	if err != nil || !bytes.Equal(got, packedContent(s.Length)) {
		r.Errorf("%s: wrong content, error %v", s.Path, err)
	}
	return served
}

// epoch reads all files concurrently, and reports whether ReadSmallFile has served them all.
func (r *packedReads) epoch() bool {
	var readers sync.WaitGroup
	var served atomic.Int64
	for _, s := range r.files {
		readers.Go(func() {
			if r.read(s) {
				served.Add(1)
			}
		})
	}

	readers.Wait()
	return served.Load() == int64(len(r.files))
}

// TestPackedShortCircuitReads checks that the worker's own user reads packed files directly, needs
// no lookup in later epochs, and gets no wrong byte from a location that has become invalid.
func TestPackedShortCircuitReads(t *testing.T) { testenv.Virtual(t, testPackedShortCircuitReads) }

func testPackedShortCircuitReads(t *testing.T) {
	r := newPackedReads(t, os.Geteuid(), 1, 4096, 5000, 64<<10, 64<<10+1, 200_000)
	f, err := r.reader.Open(t.Context(), "/200000")
	r.ok(err)
	defer f.Close()

	part := make([]byte, 70_000)
	_, err = f.ReadAt(part, 66_000)
	if err != nil || !bytes.Equal(part, packedContent(200_000)[66_000:136_000]) || r.h.lookups.Load() != 1 ||
		r.reader.Stats().BytesLocal != 70_000 {
		t.Fatalf("a range of a packed file was not read directly: %v", err)
	}

	testenv.Until(t, "all locations are known", r.epoch)
	before := r.h.lookups.Load()
	if !r.epoch() || r.h.lookups.Load() != before {
		t.Errorf("a later epoch has made %d lookups", r.h.lookups.Load()-before)
	}

	r.h.elapsed.Add(int64(11 * time.Second))
	r.epoch()
	if r.h.lookups.Load() == before {
		t.Error("a segment is still read although the worker has not confirmed it")
	}
	testenv.Until(t, "the segments are confirmed", r.epoch)

	segments, err := filepath.Glob(filepath.Join(r.dir, "w1/ssd/segments/*.pack"))
	r.ok(err)
	for _, path := range segments {
		data, err := os.ReadFile(path)
		r.ok(err)
		r.ok(os.WriteFile(path, bytes.ReplaceAll(data, []byte("000,"), []byte("111,")), 0o600))
	}

	if r.epoch() {
		t.Error("damaged records were not detected")
	}
	testenv.Until(t, "the new locations are known", r.epoch)
}

// TestEvictedRecordsAreCachedAgain checks that a client does not go on reading dead records, which
// would keep files that are in use, or pinned, out of the cache.
func TestEvictedRecordsAreCachedAgain(t *testing.T) {
	testenv.Virtual(t, testEvictedRecordsAreCachedAgain)
}

func testEvictedRecordsAreCachedAgain(t *testing.T) {
	r := newPackedReads(t, os.Geteuid(), 1000, 2000, 200_000)
	testenv.Until(t, "all locations are known", r.epoch)
	reread, pinned := r.files[0], r.files[1]
	cached := func(s *dfs.FileStatus) bool { return len(r.store.CachedBlocks(s.File()).Blocks) > 0 }

	r.store.DropReplicas(reread.File(), []uint32{0})
	testenv.Until(t, "a reread file is cached again", func() bool { r.read(reread); return cached(reread) })

	r.store.DropReplicas(pinned.File(), []uint32{0})
	pinned.Pinned = true
	r.read(pinned)
	testenv.Until(t, "one read has cached a pinned file", func() bool { return cached(pinned) })
}

// TestSegmentsAreLocatedAtOnce checks that the first epoch of a new client needs few calls, and
// that the worker reports its reads to the leader in place of the client.
func TestSegmentsAreLocatedAtOnce(t *testing.T) { testenv.Virtual(t, testSegmentsAreLocatedAtOnce) }

func testSegmentsAreLocatedAtOnce(t *testing.T) {
	var lengths []int64
	for length := range int64(30) {
		lengths = append(lengths, 1000+length)
	}

	r := newPackedReads(t, os.Geteuid(), lengths...)
	for i, s := range r.files {
		if known := r.read(s); known != (i >= 8) {
			t.Errorf("the place of %s was known: %v", s.Path, known)
		}
	}
	if lookups, noted := r.h.lookups.Load(), r.reader.Stats().AccessesNoted; lookups != 9 || noted != 0 {
		t.Errorf("%d lookups and %d accesses for the leader, want 9 and 0", lookups, noted)
	}

	for what, change := range map[string]func(*dfs.FileStatus){
		"of another version": func(s *dfs.FileStatus) { s.Version++ },
		"of another length":  func(s *dfs.FileStatus) { s.Length++ },
		"unreadable":         func(s *dfs.FileStatus) { s.Unreadable = true },
		"unpersisted":        func(s *dfs.FileStatus) { s.Persist = dfs.ToBePersisted },
	} {
		s := *r.files[0]
		change(&s)
		if fuseclient.For(r.reader).ReadSmallFile(t.Context(), &s, make([]byte, s.Length), 0) {
			t.Errorf("a file that is %s was read", what)
		}
	}
}
