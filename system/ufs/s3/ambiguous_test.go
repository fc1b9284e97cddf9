package s3_test

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/ufstest/s3fake"
)

func isCopy(r *http.Request) bool { return r.Header.Get("X-Amz-Copy-Source") != "" }

// TestAbortedUploadIsNoSuccess checks that an existing object of equal size is not mistaken for the
// result of an upload that the server aborted.
func TestAbortedUploadIsNoSuccess(t *testing.T) { testenv.Virtual(t, testAbortedUploadIsNoSuccess) }

func testAbortedUploadIsNoSuccess(t *testing.T) {
	const size = 6 << 20
	server := s3fake.Start(t)
	server.Put("o", strings.Repeat("a", size))

	server.Fail(func(r *http.Request) *s3fake.Failure {
		if r.Method == http.MethodPost && r.URL.Query().Has("uploadId") {
			server.ForgetUploads()
		}
		return nil
	})

	if err := put(openFake(t, server, "s3://bucket"), "o", strings.Repeat("b", size)); err == nil {
		t.Error("the overwrite was acknowledged, but the store has the old content")
	}
}

// TestExclusiveWriteWithLostReply checks that an exclusive write succeeds if its first request
// created the object but the reply was lost.
func TestExclusiveWriteWithLostReply(t *testing.T) {
	testenv.Virtual(t, testExclusiveWriteWithLostReply)
}

func testExclusiveWriteWithLostReply(t *testing.T) {
	for _, size := range []int{10, 6 << 20} {
		server := s3fake.Start(t)
		var lost atomic.Bool
		server.Fail(func(r *http.Request) *s3fake.Failure {
			if r.Header.Get("If-None-Match") != "" && !lost.Swap(true) {
				return &s3fake.Failure{Status: http.StatusInternalServerError, After: true}
			}
			return nil
		})

		s := ufs.Retry(host.NewReal(), openFake(t, server, "s3://bucket"), ufs.RetryOptions{})
		w, err := s.Create(t.Context(), "o", ufs.CreateOptions{})
		if err == nil {
			_, err = w.Write(make([]byte, size))
		}
		if err == nil {
			_, err = w.Commit(t.Context(), ufs.CommitOptions{If: ufs.Condition{Absent: true}})
		}
		if err != nil || !lost.Load() {
			t.Errorf("%d bytes: %v; a reply was lost: %v", size, err, lost.Load())
		}
	}
}

// TestCreateIsAppliedAtMostOnce checks a write and a rename that create an object, whose reply is
// lost, and whose object another program then removes. The object must not appear again. A request
// that the server has turned away must still be repeated.
func TestCreateIsAppliedAtMostOnce(t *testing.T) { testenv.Virtual(t, testCreateIsAppliedAtMostOnce) }

func testCreateIsAppliedAtMostOnce(t *testing.T) {
	for name, create := range map[string]func(ufs.Store) error{
		"write": func(s ufs.Store) error {
			w, err := s.Create(t.Context(), "new", ufs.CreateOptions{})
			if err == nil {
				_, err = w.Commit(t.Context(), ufs.CommitOptions{If: ufs.Condition{Absent: true}, AtMostOnce: true})
			}
			return err
		},
		"rename": func(s ufs.Store) error {
			return s.Rename(t.Context(), "old", "new", ufs.RenameOptions{NoReplace: true, AtMostOnce: true})
		},
	} {
		for _, throttled := range []bool{false, true} {
			server := s3fake.Start(t)
			server.Put("old", "content")

			var puts atomic.Int32
			server.Fail(func(r *http.Request) *s3fake.Failure {
				switch {
				case r.Method != http.MethodPut || !strings.HasSuffix(r.URL.Path, "/new") || puts.Add(1) > 1:
					return nil
				case throttled:
					return &s3fake.Failure{Status: http.StatusServiceUnavailable, Code: "SlowDown"}
				}
				return &s3fake.Failure{HangUp: true} // A removed object looks like one that never arrived.
			})

			err := create(ufs.Retry(host.NewReal(), openFake(t, server, "s3://bucket"), ufs.RetryOptions{}))
			if throttled && err != nil {
				t.Errorf("throttled %s: %v", name, err)
			}
			if !throttled && (!dfs.IsKind(err, dfs.Unknown) || puts.Load() != 1) {
				t.Errorf("%s: %v after %d requests, want Unknown after one", name, err, puts.Load())
			}
		}
	}
}

// TestEqualBytesProveNoWin checks that a contended write whose request was lost does not take
// another writer's object for its own.
func TestEqualBytesProveNoWin(t *testing.T) { testenv.Virtual(t, testEqualBytesProveNoWin) }

func testEqualBytesProveNoWin(t *testing.T) {
	server := s3fake.Start(t)
	server.Fail(func(r *http.Request) *s3fake.Failure {
		if r.Method != http.MethodPut {
			return nil
		}
		server.Put("o", "same")
		return &s3fake.Failure{HangUp: true}
	})

	s := ufs.Retry(host.NewReal(), openFake(t, server, "s3://bucket"), ufs.RetryOptions{})
	w, err := s.Create(t.Context(), "o", ufs.CreateOptions{})
	if err == nil {
		_, err = w.Write([]byte("same"))
	}
	if err == nil {
		_, err = w.Commit(t.Context(), ufs.CommitOptions{If: ufs.Condition{Absent: true}, Contended: true})
	}
	if !errors.Is(err, ufs.ErrOutcomeUnknown) {
		t.Errorf("%v, want an unknown outcome", err)
	}
}

// TestChangeAppliedDespiteError checks a removal and a rename whose request takes effect and then
// fails, as a copy in versitygw does if its source is removed meanwhile. Another program then
// writes one of the keys. Its object must stay, and the error must not claim that nothing happened.
func TestChangeAppliedDespiteError(t *testing.T) {
	testenv.Virtual(t, testChangeAppliedDespiteError)
}

func testChangeAppliedDespiteError(t *testing.T) {
	for name, c := range map[string]struct {
		rename           bool
		written, content string
	}{
		"remove": {false, "f", "later"}, "remove, equal bytes": {false, "f", "ours"},
		"rename source": {true, "f", "later"}, "rename target": {true, "g", "later"},
	} {
		server := s3fake.Start(t)
		server.Put("f", "ours")
		s := ufs.Retry(host.NewReal(), openFake(t, server, "s3://bucket"), ufs.RetryOptions{})
		source, err := s.Stat(t.Context(), "f")
		if err != nil {
			t.Fatal(err)
		}

		var failed, written atomic.Bool
		server.Fail(func(r *http.Request) *s3fake.Failure {
			if (isCopy(r) || r.Method == http.MethodDelete) && !failed.Swap(true) {
				return &s3fake.Failure{Status: http.StatusInternalServerError, After: true}
			}
			if failed.Load() && !written.Swap(true) {
				server.Put(c.written, c.content)
			}
			return nil
		})

		if c.rename {
			err = s.Rename(t.Context(), "f", "g", ufs.RenameOptions{Source: source})
		} else {
			err = s.Remove(t.Context(), "f")
		}

		want := dfs.Unknown
		if c.rename {
			want = dfs.UnderStore // The source is intact, but other programs may have seen its copy.
		}

		if content, _ := server.Get(c.written); content != c.content || !dfs.IsKind(err, want) {
			t.Errorf("%s: the bucket has %q, and the error is %v", name, content, err)
		}
	}
}

// TestThrottledChangeIsRepeated checks that a throttled removal or rename of a new object succeeds.
func TestThrottledChangeIsRepeated(t *testing.T) {
	testenv.Virtual(t, testThrottledChangeIsRepeated)
}

func testThrottledChangeIsRepeated(t *testing.T) {
	for _, rename := range []bool{false, true} {
		server := s3fake.Start(t)
		server.Put("f", "ours")
		s := ufs.Retry(host.NewReal(), openFake(t, server, "s3://bucket"), ufs.RetryOptions{})
		source, err := s.Stat(t.Context(), "f")
		if err != nil {
			t.Fatal(err)
		}

		var failed atomic.Bool
		server.Fail(func(r *http.Request) *s3fake.Failure {
			if (r.Method == http.MethodPut || r.Method == http.MethodDelete) && !failed.Swap(true) {
				return &s3fake.Failure{Status: http.StatusServiceUnavailable, Code: "SlowDown"}
			}
			return nil
		})

		if rename {
			o := ufs.RenameOptions{Source: source, Resume: true}
			err = s.Rename(t.Context(), "f", "g", o)
		} else {
			err = s.Remove(t.Context(), "f")
		}
		if _, remains := server.Get("f"); err != nil || remains || !failed.Load() {
			t.Errorf("rename %t: %v, and the bucket has %v", rename, err, server.Keys())
		}
	}
}

// TestWrongSize checks that neither an edit nor a copy drops the end of an object whose ETag was
// reported with the size of an earlier version, as versitygw can do.
func TestWrongSize(t *testing.T) { testenv.Virtual(t, testWrongSize) }

func testWrongSize(t *testing.T) {
	for _, size := range []int64{1, 10, 6 << 20} {
		server := s3fake.Start(t)
		server.Put("o", strings.Repeat("a", int(size)))
		s := openFake(t, server, "s3://bucket")
		e, err := s.Stat(t.Context(), "o")
		if err != nil {
			t.Fatal(err)
		}

		write := func(extent ufs.Extent, c ufs.Condition) error {
			w, err := s.Create(t.Context(), "o", ufs.CreateOptions{})
			if err != nil {
				return err
			}
			defer w.Abort()

			if err := ufs.Append(t.Context(), w, s, extent); err != nil {
				return err
			}
			_, err = w.Commit(t.Context(), ufs.CommitOptions{If: c})
			return err
		}

		known := ufs.Extent{Path: "o", Fingerprint: e.Fingerprint, Length: size - 1}
		err = write(known, ufs.Condition{Fingerprint: e.Fingerprint, Size: &known.Length})
		if !dfs.IsKind(err, dfs.Stale) {
			t.Errorf("an edit of %d bytes: %v", size, err)
		}
		if known.Length == 0 {
			continue // An empty copy is a true copy of the earlier version.
		}

		known.Last = true
		if err := write(known, ufs.Condition{}); !dfs.IsKind(err, dfs.Stale) {
			t.Errorf("a copy of %d bytes: %v", size, err)
		}
	}
}

// TestRenameFailures checks what a directory rename leaves when one object cannot be copied or
// deleted.
func TestRenameFailures(t *testing.T) { testenv.Virtual(t, testRenameFailures) }

func testRenameFailures(t *testing.T) {
	keysBelow := func(dir string) (keys []string) {
		for i := range 50 {
			keys = append(keys, fmt.Sprintf("%s/%02d", dir, i))
		}
		return keys
	}

	for name, c := range map[string]struct {
		fail  func(*http.Request) bool
		reply s3fake.Failure
		want  []string

		started, committed bool
	}{
		"archived object": {
			fail:  func(r *http.Request) bool { return r.Method == http.MethodGet },
			reply: s3fake.Failure{Status: http.StatusForbidden, Code: "InvalidObjectState"},
			want:  keysBelow("from"),
		},
		"internal error": {
			fail:    func(r *http.Request) bool { return r.Method == http.MethodGet },
			reply:   s3fake.Failure{Status: http.StatusInternalServerError, Code: "InternalError"},
			started: true,
		},
		"locked object": {
			fail:    func(r *http.Request) bool { return r.Method == http.MethodDelete },
			reply:   s3fake.Failure{Status: http.StatusForbidden, Code: "AccessDenied"},
			started: true, committed: true,
			want: append([]string{"from/25", "to/"}, keysBelow("to")...),
		},
	} {
		server := s3fake.Start(t)
		for _, key := range keysBelow("from") {
			server.Put(key, key)
		}

		server.Fail(func(r *http.Request) *s3fake.Failure {
			if c.fail(r) && strings.HasSuffix(r.URL.Path, "/25") {
				return &c.reply
			}
			return nil
		})

		var progress ufs.RenameProgress
		s := openFake(t, server, "s3://bucket")
		err := s.Rename(t.Context(), "from", "to", ufs.RenameOptions{Progress: &progress})
		if err == nil || !strings.Contains(err.Error(), "from/25") {
			t.Errorf("%s: %v", name, err)
		}

		if progress.Started != c.started || (progress.Committed != nil) != c.committed {
			t.Errorf("%s: %v, with started %t and committed %v", name, err, progress.Started, progress.Committed)
		}

		got := server.Keys()
		if c.want == nil { // unfinished: the source must be intact
			got, c.want = got[:50], keysBelow("from")
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: the bucket has %v", name, got)
		}
	}
}

// TestCopyErrorInBody checks that a rename keeps its source if the reply to the copy has the status
// 200 and an error in its body.
func TestCopyErrorInBody(t *testing.T) { testenv.Virtual(t, testCopyErrorInBody) }

func testCopyErrorInBody(t *testing.T) {
	server := s3fake.Start(t)
	server.Put("from", "a")
	server.Fail(func(r *http.Request) *s3fake.Failure {
		if isCopy(r) {
			return &s3fake.Failure{Status: http.StatusOK, Code: "InternalError"}
		}
		return nil
	})

	err := openFake(t, server, "s3://bucket").Rename(t.Context(), "from", "to", ufs.RenameOptions{})
	if err == nil || !slices.Contains(server.Keys(), "from") {
		t.Errorf("%v, and the bucket has %v", err, server.Keys())
	}
}

// TestRenameReportsCopiesLeft checks a directory rename that can neither finish nor be undone.
func TestRenameReportsCopiesLeft(t *testing.T) { testenv.Virtual(t, testRenameReportsCopiesLeft) }

func testRenameReportsCopiesLeft(t *testing.T) {
	server := s3fake.Start(t)
	server.Put("from/a", "a")
	server.Put("from/b", "b")
	server.Fail(func(r *http.Request) *s3fake.Failure {
		if r.Method == http.MethodDelete || r.URL.Query().Has("delete") || strings.HasSuffix(r.URL.Path, "/to/b") {
			return &s3fake.Failure{Status: http.StatusForbidden, Code: "AccessDenied"}
		}
		return nil
	})

	var progress ufs.RenameProgress
	err := openFake(t, server, "s3://bucket").Rename(t.Context(), "from", "to", ufs.RenameOptions{Progress: &progress})
	if err == nil || !progress.Started || !slices.Contains(server.Keys(), "to/a") {
		t.Errorf("%v, and the bucket has %v", err, server.Keys())
	}
}

// TestRenameSparesConcurrentWrites checks that an object written to the source after its copy is
// not deleted, and that objects are copied concurrently.
func TestRenameSparesConcurrentWrites(t *testing.T) {
	testenv.Virtual(t, testRenameSparesConcurrentWrites)
}

func testRenameSparesConcurrentWrites(t *testing.T) {
	server := s3fake.Start(t)
	server.Put("from/a", "old")
	server.Put("from/b", "b")
	var bothCopying sync.WaitGroup
	bothCopying.Add(2)

	server.Fail(func(r *http.Request) *s3fake.Failure {
		if r.Method == http.MethodGet && strings.HasPrefix(r.URL.Path, "/bucket/from/") {
			bothCopying.Done()
			bothCopying.Wait()
		} else if r.Method == http.MethodPut && r.URL.Path == "/bucket/to/" {
			// This request comes after all copies and before the deletes.
			server.Put("from/a", "new")
			server.Put("from/late", "late")
		}
		return nil
	})

	if err := openFake(t, server, "s3://bucket").Rename(t.Context(), "from", "to", ufs.RenameOptions{}); err != nil {
		t.Fatal(err)
	}
	if got := strings.Join(server.Keys(), " "); got != "from/a from/late to/ to/a to/b" {
		t.Errorf("the bucket has %s", got)
	}
}

// TestIgnoredRange checks that the start of an object is never served in place of a later range.
func TestIgnoredRange(t *testing.T) { testenv.Virtual(t, testIgnoredRange) }

func testIgnoredRange(t *testing.T) {
	server := s3fake.Start(t)
	server.Put("o", "0123456789")
	server.Fail(func(r *http.Request) *s3fake.Failure {
		r.Header.Del("Range")
		return nil
	})
	if _, err := openFake(t, server, "s3://bucket").Open(t.Context(), "o", 5, 5); !dfs.IsKind(err, dfs.UnderStore) {
		t.Errorf("open: %v", err)
	}
}
