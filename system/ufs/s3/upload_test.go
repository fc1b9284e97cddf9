package s3_test

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/drivers"
	"github.com/forebay/forebay/system/ufs/objectstore"
	"github.com/forebay/forebay/system/ufs/s3"
	"github.com/forebay/forebay/system/ufs/ufstest"
	"github.com/forebay/forebay/system/ufs/ufstest/s3fake"
)

const twoPartsBytes = objectstore.MinPartBytes + 1

// multipartCalls are the calls that start a multipart upload in a store from openWithSource.
var multipartCalls = map[string]func(ctx context.Context, s ufs.Store, source ufs.Entry) error{
	"write": func(ctx context.Context, s ufs.Store, _ ufs.Entry) error {
		return commitAfter(ctx, s, func(w ufs.Writer) error {
			_, err := w.Write(make([]byte, twoPartsBytes))
			return err
		})
	},
	"splice": func(ctx context.Context, s ufs.Store, source ufs.Entry) error {
		return commitAfter(ctx, s, func(w ufs.Writer) error {
			_, err := w.Splice(ufs.Extent{Path: "source", Fingerprint: source.Fingerprint, Length: source.Size})
			return err
		})
	},
	"rename": func(ctx context.Context, s ufs.Store, _ ufs.Entry) error {
		return s.Rename(ctx, "source", "target", ufs.RenameOptions{})
	},
}

func commitAfter(ctx context.Context, s ufs.Store, fill func(ufs.Writer) error) error {
	w, err := s.Create(ctx, "target", ufs.CreateOptions{})
	if err != nil {
		return err
	}
	defer w.Abort()

	if err := fill(w); err != nil {
		return err
	}
	_, err = w.Commit(ctx, ufs.CommitOptions{})
	return err
}

// openWithSource opens a bucket with one object, "source", which is too large for a single copy.
func openWithSource(t *testing.T, h host.Host) (*s3fake.Server, ufs.Store, ufs.Entry) {
	t.Helper()
	server := s3fake.Start(t)
	server.Put("source", strings.Repeat("a", twoPartsBytes))
	s, err := drivers.Open(t.Context(), h, "s3://bucket", server.Options())
	if err != nil {
		t.Fatal(err)
	}

	s3.SetCopyLimit(s, objectstore.MinPartBytes)
	source, err := s.Stat(t.Context(), "source")
	if err != nil {
		t.Fatal(err)
	}
	return server, s, source
}

func isAbort(r *http.Request) bool {
	return r.Method == http.MethodDelete && r.URL.Query().Has("uploadId")
}

// TestCanceledUploadLeavesNothing cancels a call while the server holds one of its requests. The
// call must return without the reply, and the upload and its record must be removed afterwards.
func TestCanceledUploadLeavesNothing(t *testing.T) {
	steps := map[string]func(*http.Request) bool{
		"start": func(r *http.Request) bool { return r.URL.Query().Has("uploads") },
		"record": func(r *http.Request) bool {
			return r.Method == http.MethodPut && strings.Contains(r.URL.Path, ufs.TempPrefix+"upload-")
		},
		"part": func(r *http.Request) bool { return r.URL.Query().Has("partNumber") },
	}

	for name, call := range multipartCalls {
		for step, isHeld := range steps {
			testenv.RunVirtual(t, name+"/"+step, func(t *testing.T) {
				server, s, source := openWithSource(t, host.NewReal())
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()

				var aborted atomic.Bool
				returned := make(chan struct{})
				server.Fail(func(r *http.Request) *s3fake.Failure {
					if isHeld(r) {
						cancel()
						<-returned
					} else if isAbort(r) {
						aborted.Store(true)
					}
					return nil
				})

				err := call(ctx, s, source)
				close(returned)
				if !dfs.IsKind(err, dfs.Canceled) {
					t.Fatalf("the call returned %v, want Canceled", err)
				}

				testenv.Until(t, "the bucket has only the source", func() bool {
					return aborted.Load() && server.Uploads() == 0 && slices.Equal(server.Keys(), []string{"source"})
				})
			})
		}
	}
}

// TestSweepAfterFailedAbort checks that a sweep finds the upload of every kind of call.
func TestSweepAfterFailedAbort(t *testing.T) {
	for name, call := range multipartCalls {
		testenv.RunVirtual(t, name, func(t *testing.T) {
			h := &laterHost{Host: host.NewReal()} // It runs aborts and sweeps synchronously.
			server, s, source := openWithSource(t, h)
			server.Fail(func(r *http.Request) *s3fake.Failure {
				if r.URL.Query().Has("uploadId") {
					return &s3fake.Failure{Status: http.StatusForbidden, Code: "AccessDenied"}
				}
				return nil
			})

			if err := call(t.Context(), s, source); err == nil || server.Uploads() != 1 {
				t.Fatalf("the call returned %v and left %d uploads, want an error and 1", err, server.Uploads())
			}

			server.Fail(nil)
			h.ahead.Store(int64(25 * time.Hour))
			ufstest.Put(t.Context(), t, s, "small", nil) // A write starts the sweep.
			if server.Uploads() != 0 || !slices.Equal(server.Keys(), []string{"small", "source"}) {
				t.Errorf("the sweep left %d uploads and the keys %q", server.Uploads(), server.Keys())
			}
		})
	}
}

// TestCompletedUploadLeavesNoRecord checks that every kind of call removes its record.
func TestCompletedUploadLeavesNoRecord(t *testing.T) {
	testenv.Virtual(t, testCompletedUploadLeavesNoRecord)
}

func testCompletedUploadLeavesNoRecord(t *testing.T) {
	for name, call := range multipartCalls {
		server, s, source := openWithSource(t, host.NewReal())
		if err := call(t.Context(), s, source); err != nil || slices.ContainsFunc(server.Keys(), ufs.IsTemporary) {
			t.Errorf("%s returned %v and left the keys %q", name, err, server.Keys())
		}
	}
}

// expiringHost is the real host, except that a test can make the next timeout expire at once.
type expiringHost struct {
	host.Host
	expireNext atomic.Bool
}

func (h *expiringHost) WithTimeout(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	if h.expireNext.Swap(false) {
		d = 0
	}
	return h.Host.WithTimeout(ctx, d)
}

// TestCanceledUploadWithHungRecord checks that an upload is aborted even if the request that writes
// its record outlasts the cleanup's timeout.
func TestCanceledUploadWithHungRecord(t *testing.T) {
	testenv.Virtual(t, testCanceledUploadWithHungRecord)
}

func testCanceledUploadWithHungRecord(t *testing.T) {
	h := &expiringHost{Host: host.NewReal()}
	server, s, source := openWithSource(t, h)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()

	server.Fail(func(r *http.Request) *s3fake.Failure {
		if r.Method != http.MethodPut {
			return nil
		}
		h.expireNext.Store(true)
		cancel()
		<-t.Context().Done()
		return &s3fake.Failure{HangUp: true}
	})

	if err := multipartCalls["write"](ctx, s, source); !dfs.IsKind(err, dfs.Canceled) {
		t.Fatalf("the write returned %v, want Canceled", err)
	}
	testenv.Until(t, "the upload is aborted", func() bool { return server.Uploads() == 0 })
}

// TestSweepAfterOutage checks that a sweep finds an upload whose record and abort both failed.
func TestSweepAfterOutage(t *testing.T) { testenv.Virtual(t, testSweepAfterOutage) }

func testSweepAfterOutage(t *testing.T) {
	for name, call := range multipartCalls {
		h := &laterHost{Host: host.NewReal()}
		server, s, source := openWithSource(t, h)
		server.Fail(func(*http.Request) *s3fake.Failure {
			if server.Uploads() > 0 {
				return &s3fake.Failure{Status: http.StatusServiceUnavailable, Code: "SlowDown"}
			}
			return nil
		})

		if call(t.Context(), s, source) == nil {
			t.Fatalf("%s succeeded", name)
		}

		// The server's clock does not advance, so one sweep writes the record and finds it old.
		server.Fail(nil)
		h.ahead.Store(int64(25 * time.Hour))
		ufstest.Put(t.Context(), t, s, "small", nil)
		if server.Uploads() != 0 || slices.ContainsFunc(server.Keys(), ufs.IsTemporary) {
			t.Errorf("%s left %d uploads and the keys %q", name, server.Uploads(), server.Keys())
		}
	}
}
