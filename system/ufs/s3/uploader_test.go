package s3_test

import (
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/objectstore"
	"github.com/forebay/forebay/system/ufs/ufstest"
	"github.com/forebay/forebay/system/ufs/ufstest/s3fake"
)

// callersUpload is an upload to the key "o". Each of its steps opens the store anew, as on another worker.
type callersUpload struct {
	t      *testing.T
	server *s3fake.Server
	ufs.Upload
	parts []ufs.Part
}

func beginUpload(t *testing.T, server *s3fake.Server) *callersUpload {
	u := &callersUpload{t: t, server: server}
	id, err := u.uploader().BeginUpload(t.Context(), "o", dfs.Properties{})
	must(t, err)
	u.Upload = ufs.Upload{Path: "o", ID: id}
	return u
}

func (u *callersUpload) uploader() ufs.Uploader {
	uploader, _ := ufs.As[ufs.Uploader](openFake(u.t, u.server, "s3://bucket"))
	return uploader
}

func (u *callersUpload) add(content string) {
	part := ufs.Part{Number: 2*len(u.parts) + 1, Size: int64(len(content))} // The numbers may have gaps.
	var err error
	part.ETag, err = u.uploader().PutPart(u.t.Context(), u.Upload, part, strings.NewReader(content))
	must(u.t, err)
	u.parts = append(u.parts, part)
}

func (u *callersUpload) complete(c ufs.Condition, overwrite bool) error {
	o := ufs.CreateOptions{Completion: &ufs.Completion{ID: u.ID, Parts: u.parts, Overwrite: overwrite}}
	w, err := openFake(u.t, u.server, "s3://bucket").Create(u.t.Context(), u.Path, o)
	must(u.t, err)
	defer w.Abort()

	_, err = w.Commit(u.t.Context(), ufs.CommitOptions{If: c})
	return err
}

func (u *callersUpload) wantObject(want string, uploads int) {
	u.t.Helper()
	if got, _ := u.server.Get("o"); got != want || u.server.Uploads() != uploads {
		u.t.Errorf("the object has %d bytes (%.9q), and there are %d uploads", len(got), got, u.server.Uploads())
	}
}

func TestUploader(t *testing.T) {
	first := strings.Repeat("1", objectstore.MinPartBytes)
	testenv.RunVirtual(t, "sent and copied parts become the object", func(t *testing.T) {
		server := s3fake.Start(t)
		source := ufstest.Put(t.Context(), t, openFake(t, server, "s3://bucket"), "source", []byte("copied"))
		u := beginUpload(t, server)
		u.add(first)

		extent := ufs.Extent{Path: "source", Fingerprint: source.Fingerprint, Length: source.Size}
		etag, err := u.uploader().CopyPart(t.Context(), u.Upload, 7, extent)
		must(t, err)
		u.parts = append(u.parts, ufs.Part{Number: 7, ETag: etag, Size: source.Size})

		u.wantObject("", 1)
		must(t, u.complete(ufs.Condition{Absent: true}, false))
		u.wantObject(first+"copied", 0)
	})

	testenv.RunVirtual(t, "a part that breaks off leaves the earlier one", func(t *testing.T) {
		u := beginUpload(t, s3fake.Start(t))
		u.add("whole")
		broken := io.MultiReader(strings.NewReader("hal"), iotest.ErrReader(errors.New("the client has gone")))
		if _, err := u.uploader().PutPart(t.Context(), u.Upload, u.parts[0], broken); err == nil {
			t.Error("half a part was accepted")
		}

		must(t, u.complete(ufs.Condition{Absent: true}, false))
		u.wantObject("whole", 0)
	})

	testenv.RunVirtual(t, "a failed condition keeps the upload for an overwrite", func(t *testing.T) {
		server := s3fake.Start(t)
		u := beginUpload(t, server)
		u.add("ours")
		theirs := ufstest.Put(t.Context(), t, openFake(t, server, "s3://bucket"), "o", []byte("theirs"))
		if err := u.complete(ufs.Condition{Absent: true}, false); !dfs.IsKind(err, dfs.AlreadyExists) {
			t.Errorf("got %v, want AlreadyExists", err)
		}
		u.wantObject("theirs", 1)

		must(t, u.complete(ufs.Condition{Fingerprint: theirs.Fingerprint}, true))
		u.wantObject("ours", 0)
	})

	testenv.RunVirtual(t, "an abort can be repeated", func(t *testing.T) {
		u := beginUpload(t, s3fake.Start(t))
		u.add("ours")
		for range 2 {
			must(t, u.uploader().AbortUpload(t.Context(), u.Upload))
		}
		u.wantObject("", 0)
	})
}

// TestWholeCopy checks that the copy of a small object stays in the server, and stays conditional.
func TestWholeCopy(t *testing.T) {
	content := strings.Repeat("x", 2<<20)
	for name, profile := range map[string]s3fake.Profile{"Amazon": s3fake.Amazon, "MinIO": s3fake.MinIO} {
		testenv.RunVirtual(t, name, func(t *testing.T) {
			server := s3fake.Start(t)
			server.Profile = profile
			s := openFake(t, server, "s3://bucket")
			source := ufstest.Put(t.Context(), t, s, "source", []byte(content))
			copyTo := func(path string) error {
				w, err := s.Create(t.Context(), path, ufs.CreateOptions{})
				must(t, err)
				defer w.Abort()

				whole := ufs.Extent{
					Path: "source", Fingerprint: source.Fingerprint, Length: source.Size, Last: true, Final: true,
				}
				if err = ufs.Append(t.Context(), w, s, whole); err == nil {
					_, err = w.Commit(t.Context(), ufs.CommitOptions{If: ufs.Condition{Absent: true}})
				}
				return err
			}

			must(t, copyTo("copy"))
			sent := strings.Join(server.Requests(), "\n")
			if got, _ := server.Get("copy"); got != content || strings.Contains(sent, "GET source") {
				t.Errorf("the copy has %d bytes after\n%s", len(got), sent)
			}

			server.Fail(func(r *http.Request) *s3fake.Failure {
				if isCopy(r) {
					server.Put("taken", "theirs")
				}
				return nil
			})
			err := copyTo("taken")
			if got, _ := server.Get("taken"); !dfs.IsKind(err, dfs.AlreadyExists) || got != "theirs" {
				t.Errorf("a copy that loses a race: %v", err)
			}

			server.Fail(func(r *http.Request) *s3fake.Failure {
				if isCopy(r) {
					server.Put("source", "changed")
				}
				return nil
			})
			err = copyTo("late")
			if _, found := server.Get("late"); err == nil || found {
				t.Errorf("a copy of a source that changes: %v, and the target exists: %t", err, found)
			}
		})
	}
}
