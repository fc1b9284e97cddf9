package s3_test

import (
	"context"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/sockets"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/drivers"
	"github.com/forebay/forebay/system/ufs/ufstest"
	"github.com/forebay/forebay/system/ufs/ufstest/s3fake"
)

// TestRequestCounts checks that each operation sends the number of requests that the package
// comment documents.
func TestRequestCounts(t *testing.T) {
	read := func(path string, offset int64) func(ctx context.Context, s ufs.Store) error {
		return func(ctx context.Context, s ufs.Store) error {
			r, err := s.Open(ctx, path, offset, 4)
			if err != nil {
				return err
			}
			return r.Close()
		}
	}

	for name, test := range map[string]struct {
		do       func(ctx context.Context, s ufs.Store) error
		requests int
		kind     dfs.Kind
	}{
		"stat of an object": {func(ctx context.Context, s ufs.Store) error {
			_, err := s.Stat(ctx, "o")
			return err
		}, 2, 0},
		"stat of a directory": {func(ctx context.Context, s ufs.Store) error {
			_, err := s.Stat(ctx, "d")
			return err
		}, 2, 0},
		"stat of a missing path": {func(ctx context.Context, s ufs.Store) error {
			_, err := s.Stat(ctx, "n")
			return err
		}, 2, dfs.NotFound},
		"stat of the root": {func(ctx context.Context, s ufs.Store) error {
			_, err := s.Stat(ctx, "")
			return err
		}, 1, 0},
		"open":              {read("o", 0), 1, 0},
		"open past the end": {read("o", 100), 3, 0},
		"write": {func(_ context.Context, s ufs.Store) error {
			return put(s, "new", "content")
		}, 2, 0},
		"write in parts": {func(_ context.Context, s ufs.Store) error {
			return put(s, "new", strings.Repeat("x", 11<<20))
		}, 5 + 3, 0},
		"exactly a part": {func(_ context.Context, s ufs.Store) error {
			return put(s, "new", strings.Repeat("x", 5<<20))
		}, 2, 0},
		"remove": {func(ctx context.Context, s ufs.Store) error { return s.Remove(ctx, "o") }, 3, 0},
		"remove a directory": {func(ctx context.Context, s ufs.Store) error {
			return s.Remove(ctx, "empty")
		}, 2, 0},
		"remove one known file": {func(ctx context.Context, s ufs.Store) error {
			return ufs.RemoveFiles(ctx, s, ufs.RemovalsOf("o"))
		}, 1, 0},
		"rename": {func(ctx context.Context, s ufs.Store) error {
			return s.Rename(ctx, "o", "p", ufs.RenameOptions{})
		}, 7, 0},
		"rename a known object": {func(ctx context.Context, s ufs.Store) error {
			return s.Rename(ctx, "o", "p", ufs.RenameOptions{NoReplace: true, Source: ufs.Entry{Fingerprint: "x"}})
		}, 6, 0},
		"remove files": {func(ctx context.Context, s ufs.Store) error {
			return ufs.RemoveFiles(ctx, s, ufs.RemovalsOf("o", "d/o"))
		}, 1, 0},
		"outside of the root": {func(ctx context.Context, s ufs.Store) error {
			return s.Remove(ctx, "../o")
		}, 0, dfs.InvalidArgument},
		"the root": {func(ctx context.Context, s ufs.Store) error {
			return s.Remove(ctx, "")
		}, 0, dfs.InvalidArgument},
		"a range below 0": {read("o", -1), 0, dfs.InvalidArgument},
		"a key that is too long": {func(ctx context.Context, s ufs.Store) error {
			return s.Mkdir(ctx, strings.Repeat("d/", 511), ufs.Attributes{Mode: 0})
		}, 0, dfs.InvalidArgument},
	} {
		testenv.RunVirtual(t, name, func(t *testing.T) {
			server := s3fake.Start(t)
			s := openFake(t, server, "s3://bucket")

			for key, content := range map[string]string{"o": "content", "d/o": "content", "empty/": ""} {
				server.Put(key, content)
			}

			server.Requests()
			err := test.do(t.Context(), s)
			if (test.kind == 0 && err != nil) || (test.kind != 0 && !dfs.IsKind(err, test.kind)) {
				t.Errorf("got %v, want %v", err, test.kind)
			}

			if got := server.Requests(); len(got) != test.requests {
				t.Errorf("%d requests, want %d: %v", len(got), test.requests, got)
			}

			canceled, cancel := context.WithCancel(t.Context())
			cancel()
			if err := test.do(canceled, s); err == nil && !strings.HasPrefix(name, "write") &&
				name != "exactly a part" {
				t.Error("it succeeded with a canceled context")
			}
		})
	}
}

// TestKeyLimit checks that the key length limit includes the prefix and is enforced without a
// request.
func TestKeyLimit(t *testing.T) { testenv.Virtual(t, testKeyLimit) }

func testKeyLimit(t *testing.T) {
	server := s3fake.Start(t)
	s := openFake(t, server, "s3://bucket/pre")
	long := strings.TrimSuffix(strings.Repeat(strings.Repeat("n", 99)+"/", 11), "/")
	at := long[:1024-len("pre/")]
	ufstest.Put(t.Context(), t, s, at, []byte("x"))
	if _, err := s.Stat(t.Context(), at); err != nil {
		t.Errorf("at the limit: %v", err)
	}

	server.Requests()
	if _, err := s.Stat(t.Context(), long[:len(at)+1]); !dfs.IsKind(err, dfs.NameTooLong) ||
		len(server.Requests()) > 0 {
		t.Errorf("a byte over the limit: %v", err)
	}
	if got := ufstest.Get(t.Context(), t, s, at, 0, 10); string(got) != "x" {
		t.Errorf("at the limit: %q", got)
	}
}

// TestMarkersHaveNoBody checks that directory markers are sent without a chunked body; see
// putMarker.
func TestMarkersHaveNoBody(t *testing.T) { testenv.Virtual(t, testMarkersHaveNoBody) }

func testMarkersHaveNoBody(t *testing.T) {
	server := s3fake.Start(t)
	s := openFake(t, server, "s3://bucket")
	server.Put("d/o", "content")

	var markers atomic.Int32
	server.Fail(func(r *http.Request) *s3fake.Failure {
		if r.Method == http.MethodPut && strings.HasSuffix(r.URL.Path, "/") {
			markers.Add(1)
			if sum := r.Header.Get("X-Amz-Content-Sha256"); r.ContentLength != 0 ||
				strings.HasPrefix(sum, "STREAMING") {
				t.Errorf("%s: %d bytes, signed as %q", r.URL.Path, r.ContentLength, sum)
			}
		}
		return nil
	})

	if err := s.Mkdir(t.Context(), "new", ufs.Attributes{Mode: 0}); err != nil {
		t.Error(err)
	}
	if err := s.Rename(t.Context(), "d", "renamed", ufs.RenameOptions{}); err != nil {
		t.Error(err)
	}
	if n := markers.Load(); n < 2 {
		t.Errorf("%d markers were seen, want those of a mkdir and a rename", n)
	}
}

// TestDeadline checks that a server that accepts connections but never responds does not block a
// caller past its deadline.
func TestDeadline(t *testing.T) { testenv.Virtual(t, testDeadline) }

func testDeadline(t *testing.T) {
	silent, err := sockets.Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = silent.Close() }()

	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()

	start := time.Now()
	_, err = drivers.Open(ctx, host.NewReal(), "s3://bucket", map[string]string{
		"endpoint": "http://" + silent.Addr().String(), "access_key": "x", "secret_key": "y"})
	if !dfs.IsKind(err, dfs.DeadlineExceeded) || time.Since(start) > 3*time.Second {
		t.Errorf("after %v: %v", time.Since(start), err)
	}
}

// TestListingLooksOnlyAtPossibleLinks checks that a listing sends a HEAD only for an object that
// has the size of a link, and only once.
func TestListingLooksOnlyAtPossibleLinks(t *testing.T) {
	testenv.Virtual(t, testListingLooksOnlyAtPossibleLinks)
}

func testListingLooksOnlyAtPossibleLinks(t *testing.T) {
	server := s3fake.Start(t)
	s := openFake(t, server, "s3://bucket")
	list := func(wantHeads int) (names []string, err error) {
		t.Helper()
		server.Requests()
		for e, err := range s.List(t.Context(), "", "") {
			if err != nil {
				return nil, err
			}
			names = append(names, e.Name)
		}

		if got := server.Requests(); len(got) != 1+wantHeads {
			t.Errorf("want a listing and %d HEADs, got %v", wantHeads, got)
		}
		return names, nil
	}

	wantEntries := func(wantHeads, want int) {
		t.Helper()
		if names, err := list(wantHeads); err != nil || len(names) != want {
			t.Errorf("listed %v, %v; want %d entries", names, err, want)
		}
	}

	failHeads := func(status int) {
		server.Fail(func(r *http.Request) *s3fake.Failure {
			if r.Method == http.MethodHead {
				return &s3fake.Failure{Status: status}
			}
			return nil
		})
	}

	server.Put("empty", "")
	server.Put("shorter", strings.Repeat("x", ufs.SymlinkObjectBytes-1))
	wantEntries(0, 2)

	server.Put("possible", strings.Repeat("x", ufs.SymlinkObjectBytes))
	wantEntries(1, 3)
	wantEntries(0, 3)

	server.Put("possible", strings.Repeat("y", ufs.SymlinkObjectBytes))
	failHeads(http.StatusServiceUnavailable)
	if names, err := list(1); !dfs.IsKind(err, dfs.Unavailable) {
		t.Errorf("listed %v, %v; want Unavailable", names, err)
	}

	failHeads(http.StatusForbidden)
	wantEntries(1+1, 3) // A listing shows that the denial does not mean a missing key.
	failHeads(http.StatusNotFound)
	wantEntries(1, 2)

	server.Fail(nil)
	wantEntries(1, 3)
}
