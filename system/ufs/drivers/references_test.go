package drivers_test

import (
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/drivers"
	"github.com/forebay/forebay/system/ufs/ufstest/s3fake"
)

// TestRotation checks that a store picks up a new token from its file, after the old one has
// expired.
func TestRotation(t *testing.T) { testenv.Virtual(t, testRotation) }

func testRotation(t *testing.T) {
	server := s3fake.Start(t)
	token := writeFile(t, "first\n")

	accept := func(valid string) {
		server.Fail(func(r *http.Request) *s3fake.Failure {
			if r.Header.Get("X-Amz-Security-Token") != valid {
				return &s3fake.Failure{Status: http.StatusBadRequest, Code: "ExpiredToken"}
			}
			return nil
		})
	}

	accept("first")
	options := server.Options()
	options["session_token_file"] = token
	s, err := drivers.Open(t.Context(), host.NewReal(), "s3://bucket", options)
	must(t, err)
	defer s.Close()

	accept("second")
	if _, err := s.Stat(t.Context(), ""); !dfs.IsKind(err, dfs.PermissionDenied) || !ufs.Supports[ufs.KeyLister](s) {
		t.Errorf("with the expired token: %v", err)
	}

	must(t, os.WriteFile(token, []byte("second"), 0o600))
	testenv.UntilWithin(t, 3*time.Minute, "the new token is used", func() bool {
		_, err := s.Stat(t.Context(), "")
		return err == nil
	})
}

// TestRotationDuringUpload checks that an upload in parts continues with a new token.
func TestRotationDuringUpload(t *testing.T) { testenv.Virtual(t, testRotationDuringUpload) }

func testRotationDuringUpload(t *testing.T) {
	server := s3fake.Start(t)
	token := writeFile(t, "first")
	options := server.Options()
	options["session_token_file"], options["part_size"] = token, "5MiB"

	h := &skippingHost{Host: host.NewReal()}
	s, err := drivers.Open(t.Context(), h, "s3://bucket", options)
	must(t, err)
	defer s.Close()

	w, err := s.Create(t.Context(), "large", ufs.CreateOptions{})
	must(t, err)
	_, err = w.Write(make([]byte, 6<<20))
	must(t, err)

	// The first part may still be on its way.
	server.Fail(func(r *http.Request) *s3fake.Failure {
		if r.Header.Get("X-Amz-Security-Token") != "second" && r.URL.Query().Get("partNumber") != "1" {
			return &s3fake.Failure{Status: http.StatusBadRequest, Code: "ExpiredToken"}
		}
		return nil
	})
	must(t, os.WriteFile(token, []byte("second"), 0o600))
	h.skippedHours.Add(1)

	_, err = w.Write(make([]byte, 6<<20))
	must(t, err)
	_, err = w.Commit(t.Context(), ufs.CommitOptions{})
	must(t, err)
	if got, _ := server.Get("large"); len(got) != 12<<20 {
		t.Errorf("the object has %d bytes", len(got))
	}
}

// skippingHost is a real host whose clock can be advanced.
type skippingHost struct {
	host.Host
	skippedHours atomic.Int64
}

func (h *skippingHost) Now() time.Time {
	return h.Host.Now().Add(time.Duration(h.skippedHours.Load()) * time.Hour)
}

// TestRotationWhileIdle checks that all of the first calls after a rotation use the new token, and
// that they use the old one if the attempt with the new one hangs.
func TestRotationWhileIdle(t *testing.T) { testenv.Virtual(t, testRotationWhileIdle) }

func testRotationWhileIdle(t *testing.T) {
	server := s3fake.Start(t)
	token := writeFile(t, "expired")
	options := server.Options()
	options["session_token_file"] = token

	h := &skippingHost{Host: host.NewReal()}
	s, err := drivers.Open(t.Context(), h, "s3://bucket", options)
	must(t, err)
	defer s.Close()

	server.Fail(func(r *http.Request) *s3fake.Failure {
		switch r.Header.Get("X-Amz-Security-Token") {
		case "valid":
			return nil
		case "hangs":
			<-t.Context().Done()
		}
		return &s3fake.Failure{Status: http.StatusForbidden, Code: "AccessDenied"}
	})

	ctx, cancel := h.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()

	for _, value := range []string{"valid", "hangs"} {
		must(t, os.WriteFile(token, []byte(value), 0o600))
		h.skippedHours.Add(1)

		var calls sync.WaitGroup
		for range 8 {
			calls.Go(func() {
				if _, err := s.Stat(ctx, ""); err != nil {
					t.Errorf("with the token %q: %v", value, err)
				}
			})
		}
		calls.Wait()
	}
}

// TestServerCredentialsRotation checks that a store picks up a new key from each of AWS's files.
func TestServerCredentialsRotation(t *testing.T) {
	for _, variable := range []string{"AWS_SHARED_CREDENTIALS_FILE", "AWS_CONFIG_FILE"} {
		testenv.RunVirtual(t, variable, func(t *testing.T) {
			server := s3fake.Start(t)
			file := writeFile(t, "")
			t.Setenv("AWS_SHARED_CREDENTIALS_FILE", file+".missing")
			t.Setenv(variable, file)

			rotate := func(key string) {
				must(t, os.WriteFile(file, []byte("[default]\naws_secret_access_key=s\naws_access_key_id="+key), 0o600))
				server.Fail(func(r *http.Request) *s3fake.Failure {
					if !strings.Contains(r.Header.Get("Authorization"), "Credential="+key) {
						return &s3fake.Failure{Status: http.StatusForbidden, Code: "InvalidAccessKeyId"}
					}
					return nil
				})
			}

			rotate("first")
			options := map[string]string{"endpoint": server.URL, "path_style": "true", "profile": "default"}
			s, err := drivers.Open(t.Context(), host.NewReal(), "s3://bucket", options)
			must(t, err)
			defer s.Close()

			rotate("second")
			testenv.UntilWithin(t, 3*time.Minute, "the new key is used", func() bool {
				_, err := s.Stat(t.Context(), "")
				return err == nil
			})
		})
	}
}

// TestBadReferences checks that a reference without a value is refused, and that the error does not
// repeat it.
func TestBadReferences(t *testing.T) { testenv.Virtual(t, testBadReferences) }

func testBadReferences(t *testing.T) {
	for _, options := range []map[string]string{
		{"secret_key_file": "hunter2"}, {"secret_key_file": "/hunter2"}, {"secret_key_file": "/dev/zero"},
		{"secret_key_file": writeFile(t, "\n")}, {"secret_key_env": "hunter2"},
		{"secret_key": "hunter2", "secret_key_env": "PATH"}, {"endpoint_env": "PATH"},
	} {
		_, err := drivers.Open(t.Context(), host.NewReal(), "s3://bucket", options)
		if !dfs.IsKind(err, dfs.InvalidArgument) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%v: %v", options, err)
		}
	}
}
