package s3_test

import (
	"compress/gzip"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/ufstest"
	"github.com/forebay/forebay/system/ufs/ufstest/s3fake"
)

// TestOvertakenUpload changes a key during an upload in ways that no condition shows.
func TestOvertakenUpload(t *testing.T) {
	for name, change := range map[string]func(*s3fake.Server){
		"same bytes":        func(s *s3fake.Server) { s.Put("o", "old") },
		"removed and again": func(s *s3fake.Server) { s.Delete("o"); s.Put("o", "old") },
	} {
		testenv.RunVirtual(t, name, func(t *testing.T) {
			server := s3fake.Start(t)
			s := openFake(t, server, "s3://bucket")
			old := ufs.Condition{Fingerprint: ufstest.Put(t.Context(), t, s, "o", []byte("old")).Fingerprint}

			var changed atomic.Bool
			server.Fail(func(r *http.Request) *s3fake.Failure {
				if r.URL.Query().Has("partNumber") && !changed.Swap(true) {
					change(server)
				}
				return nil
			})

			content := strings.Repeat("x", twoPartsBytes)
			err := commit(t, s, "o", content, old)
			if !errors.Is(err, ufs.ErrCannotMove) || errors.Is(err, ufs.ErrOutcomeUnknown) {
				t.Errorf("got %v, want a request to write it again", err)
			}
			must(t, commit(t, s, "o", content, old))
		})
	}
}

// TestUnusualHeaders checks that an object is read and renamed with whatever headers it has.
func TestUnusualHeaders(t *testing.T) { testenv.Virtual(t, testUnusualHeaders) }

func testUnusualHeaders(t *testing.T) {
	server := s3fake.Start(t)
	s := openFake(t, server, "s3://bucket")
	for i, header := range [][2]string{
		{"Expires", "0"}, {"Expires", "-1"}, {"Expires", "2030-01-01T00:00:00Z"},
		{"X-Amz-Meta-Note", "=?UTF-8?b?w6kKw6k=?="}, // It has a line break.
	} {
		dir := fmt.Sprint(i)
		server.Put(dir+"/o", "content")
		server.SetHeader(dir+"/o", header[0], header[1])
		must(t, s.Rename(t.Context(), dir, dir+"-moved", ufs.RenameOptions{}))

		content := ufstest.Get(t.Context(), t, s, dir+"-moved/o", 0, 100)
		if got := server.Header(dir+"-moved/o", header[0]); got != header[1] || string(content) != "content" {
			t.Errorf("%q: the object has %q and holds %q", header, got, content)
		}
	}

	server.SetHeader("0-moved/o", "X-Amz-Tagging-Count", "many")
	if _, err := s.Open(t.Context(), "0-moved/o", 0, 1); !dfs.IsKind(err, dfs.UnderStore) {
		t.Errorf("an answer that cannot be read: %v, want UnderStore", err)
	}
}

// TestRenameCopiesOnServer checks that objects do not pass through the driver, and that the rename is
// conditional even if the server ignores the condition of a copy.
func TestRenameCopiesOnServer(t *testing.T) {
	for _, profile := range []s3fake.Profile{s3fake.Amazon, s3fake.Ceph, s3fake.R2, s3fake.MinIO} {
		testenv.Virtual(t, func(t *testing.T) {
			server := s3fake.Start(t)
			server.Profile = profile
			for i := range 4 {
				server.Put(fmt.Sprint("d/", i), strings.Repeat("x", 2<<20))
			}

			s := openFake(t, server, "s3://bucket")
			must(t, s.Rename(t.Context(), "d", "e", ufs.RenameOptions{}))
			sent := strings.Join(server.Requests(), "\n")
			if strings.Contains(sent, "GET d/") || len(server.Keys()) != 5 {
				t.Errorf("%+v: the keys are %q after\n%s", profile, server.Keys(), sent)
			}

			server.Fail(func(r *http.Request) *s3fake.Failure {
				if r.Method == http.MethodPut && r.URL.Path == "/bucket/taken" {
					server.Put("taken", "theirs")
				}
				return nil
			})
			err := s.Rename(t.Context(), "e/0", "taken", ufs.RenameOptions{NoReplace: true})
			if got, _ := server.Get("taken"); !dfs.IsKind(err, dfs.AlreadyExists) || got != "theirs" {
				t.Errorf("%+v: a rename that loses a race: %v", profile, err)
			}
		})
	}
}

// TestLimitedParts appends to and renames a large object on servers that cannot copy parts of any
// size, whether or not the driver knows them.
func TestLimitedParts(t *testing.T) {
	for name, test := range map[string]struct {
		profile s3fake.Profile
		uploads int
	}{
		"R2":             {s3fake.R2, 1},
		"Google":         {s3fake.Google, 1},
		"equal parts":    {s3fake.Profile{EqualParts: true}, 2},
		"no part copies": {s3fake.Profile{NoPartCopies: true}, 1},
	} {
		testenv.RunVirtual(t, name, func(t *testing.T) {
			server := s3fake.Start(t)
			server.Profile = test.profile
			s := openFake(t, server, "s3://bucket")
			old, added := strings.Repeat("o", 6<<20), strings.Repeat("n", 11<<20)
			e := ufstest.Put(t.Context(), t, s, "d/o", []byte(old))

			for upload := 1; upload <= test.uploads; upload++ {
				w, err := s.Create(t.Context(), "d/o", ufs.CreateOptions{})
				must(t, err)
				whole := ufs.Extent{Path: "d/o", Fingerprint: e.Fingerprint, Length: e.Size}
				must(t, ufs.Append(t.Context(), w, s, whole))
				_, err = w.Write([]byte(added))
				must(t, err)

				_, err = w.Commit(t.Context(), ufs.CommitOptions{})
				last := upload == test.uploads
				if (last && err != nil) || (!last && !errors.Is(err, ufs.ErrCannotMove)) {
					t.Fatalf("upload %d: %v", upload, err)
				}
				w.Abort()
			}

			must(t, openFake(t, server, "s3://bucket").Rename(t.Context(), "d", "e", ufs.RenameOptions{}))
			if got, _ := server.Get("e/o"); got != old+added {
				t.Errorf("the object has %d other bytes", len(got))
			}
		})
	}
}

// TestDenialOfMissingKey checks that a denial means a missing key only if listings lack it.
func TestDenialOfMissingKey(t *testing.T) { testenv.Virtual(t, testDenialOfMissingKey) }

func testDenialOfMissingKey(t *testing.T) {
	server := s3fake.Start(t)
	server.Profile = s3fake.Ceph
	server.Put("team/secret", "x")
	server.Fail(func(r *http.Request) *s3fake.Failure {
		if strings.HasSuffix(r.URL.Path, "/secret") {
			return &s3fake.Failure{Status: http.StatusForbidden, Code: "AccessDenied"}
		}
		return nil
	})

	s := openFake(t, server, "s3://bucket/team")
	for path, want := range map[string]dfs.Kind{"sec": dfs.NotFound, "secret": dfs.PermissionDenied} {
		_, statErr := s.Stat(t.Context(), path)
		_, typedErr := ufs.StatAs(t.Context(), s, path, false)
		_, openErr := s.Open(t.Context(), path, 0, 1)
		errs := []error{statErr, typedErr, openErr, s.Remove(t.Context(), path)}
		if slices.ContainsFunc(errs, func(err error) bool { return !dfs.IsKind(err, want) }) {
			t.Errorf("%s: got %v, want %v", path, errs, want)
		}
	}
	must(t, s.Mkdir(t.Context(), "new", ufs.Attributes{}))
}

// TestCompressedObject reads and renames an object that the server would decompress.
func TestCompressedObject(t *testing.T) { testenv.Virtual(t, testCompressedObject) }

func testCompressedObject(t *testing.T) {
	var stored strings.Builder
	w := gzip.NewWriter(&stored)
	_, err := w.Write([]byte("text"))
	must(t, errors.Join(err, w.Close()))

	server := s3fake.Start(t)
	server.Profile = s3fake.Google
	server.Put("d/o", stored.String())
	server.SetHeader("d/o", "Content-Encoding", "gzip")

	s := openFake(t, server, "s3://bucket")
	must(t, s.Rename(t.Context(), "d", "e", ufs.RenameOptions{}))
	e, err := s.Stat(t.Context(), "e/o")
	got := ufstest.Get(t.Context(), t, s, "e/o", 0, 1000)
	if err != nil || e.Size != int64(stored.Len()) || string(got) != stored.String() {
		t.Errorf("the object has %d bytes, and reads %q: %v", e.Size, got, err)
	}
}

// TestEditOfArchivedObject checks that the new version of a cached or restored object can be read.
func TestEditOfArchivedObject(t *testing.T) { testenv.Virtual(t, testEditOfArchivedObject) }

func testEditOfArchivedObject(t *testing.T) {
	server := s3fake.Start(t)
	server.Put("o", "old")
	server.SetHeader("o", "X-Amz-Storage-Class", "DEEP_ARCHIVE")

	s := openFake(t, server, "s3://bucket")
	must(t, create(t, s, "o", 5, ufs.CreateOptions{Properties: dfs.Properties{InStore: true}}))
	if got := ufstest.Get(t.Context(), t, s, "o", 0, 10); len(got) != 5 {
		t.Errorf("read %q", got)
	}
}

// TestObjectWithoutContent checks that an object that only HEAD finds is no outage.
func TestObjectWithoutContent(t *testing.T) { testenv.Virtual(t, testObjectWithoutContent) }

func testObjectWithoutContent(t *testing.T) {
	server := s3fake.Start(t)
	server.Put("o", "content")
	server.Fail(func(r *http.Request) *s3fake.Failure {
		if r.Method == http.MethodGet && r.URL.Path == "/bucket/o" {
			return &s3fake.Failure{Status: http.StatusNotFound, Code: "NoSuchKey"}
		}
		return nil
	})

	if _, err := openFake(t, server, "s3://bucket").Open(t.Context(), "o", 0, 1); !dfs.IsKind(err, dfs.UnderStore) {
		t.Errorf("got %v, want UnderStore", err)
	}
}
