package remotestore

import (
	"bytes"
	"io"
	"net/http"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
)

func TestMain(m *testing.M) {
	RunIfChild()
	os.Exit(m.Run())
}

// start starts a store with one bucket.
func start(t *testing.T) (*Store, *minio.Core) {
	s, err := Start(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)

	c, err := minio.NewCore(strings.TrimPrefix(s.Endpoint, "http://"),
		&minio.Options{Creds: credentials.NewStaticV4(AccessKey, SecretKey, ""), Region: Region})
	if err == nil {
		err = c.MakeBucket(t.Context(), "bucket", minio.MakeBucketOptions{})
	}
	if err != nil {
		t.Fatal(err)
	}
	return s, c
}

// TestLimits checks that signed requests pass unchanged and are counted, and that no transfer is
// faster than the model allows. A busy machine can only make them slower.
func TestLimits(t *testing.T) {
	s, c := start(t)
	const key, streams = "a dir/ü+%;?.bin", 4
	data := bytes.Repeat([]byte("0123456789"), 100_000)
	for _, tt := range []struct {
		model   Model
		atLeast time.Duration
	}{
		{Model{Latency: 200 * time.Millisecond}, 200 * time.Millisecond},
		{Model{StreamBandwidth: 5e6}, 200 * time.Millisecond},
		// The total limit allows a burst of one chunk.
		{Model{TotalBandwidth: 10e6}, 370 * time.Millisecond},
	} {
		if err := s.SetModel(tt.model); err != nil {
			t.Fatal(err)
		}

		before, _ := s.Counts()
		for _, request := range []func() error{
			func() error {
				_, err := c.Client.PutObject(t.Context(), "bucket", key, bytes.NewReader(data), int64(len(data)),
					minio.PutObjectOptions{DisableContentSha256: true})
				return err
			},
			func() error {
				body, _, _, err := c.GetObject(t.Context(), "bucket", key, minio.GetObjectOptions{})
				if err != nil {
					return err
				}
				defer body.Close()
				got, err := io.ReadAll(body)
				if !bytes.Equal(got, data) {
					t.Error("the object's data is wrong")
				}
				return err
			},
		} {
			var all sync.WaitGroup
			began := time.Now()

			for range streams {
				all.Go(func() {
					if err := request(); err != nil {
						t.Error(err)
					}
				})
			}

			all.Wait()
			if time.Since(began) < tt.atLeast {
				t.Errorf("%+v: the requests took only %v", tt.model, time.Since(began))
			}
		}

		after, err := s.Counts()
		want := Counts{Requests: 2 * streams, ReadBytes: streams * 1e6, WrittenBytes: streams * 1e6, Gets: streams}
		if got := after.Since(before); err != nil || got != want {
			t.Errorf("%+v: the counts are %+v: %v", tt.model, got, err)
		}
	}
}

// TestRequestRate checks that requests above the limit get S3's SlowDown error and are counted.
func TestRequestRate(t *testing.T) {
	s, _ := start(t)
	if err := s.SetModel(Model{RequestRate: 1}); err != nil {
		t.Fatal(err)
	}

	refused := int64(0)
	for range 20 {
		response, err := http.Get(s.Endpoint + "/bucket")
		if err != nil {
			t.Fatal(err)
		}
		body, _ := io.ReadAll(response.Body)
		response.Body.Close()
		if response.StatusCode == 503 && bytes.Contains(body, []byte("SlowDown")) {
			refused++
		}
	}

	if counts, err := s.Counts(); err != nil || refused == 0 || refused == 20 || counts.Throttled != refused {
		t.Errorf("%d requests were refused, and the counts are %+v: %v", refused, counts, err)
	}
}

// TestEmptyObjects checks that an empty upload does not corrupt the next request.
func TestEmptyObjects(t *testing.T) {
	_, c := start(t)
	for range 20 {
		_, err := c.Client.PutObject(t.Context(), "bucket", "empty", bytes.NewReader(nil), 0, minio.PutObjectOptions{})
		if err == nil {
			_, err = c.StatObject(t.Context(), "bucket", "empty", minio.StatObjectOptions{})
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

// TestStoppedStore checks that a store whose process has died returns errors instead of counts.
func TestStoppedStore(t *testing.T) {
	s, _ := start(t)
	_ = s.cmd.Process.Kill()
	_, _ = s.cmd.Process.Wait()
	if _, err := s.Counts(); err == nil || !strings.Contains(err.Error(), "stopped") {
		t.Errorf("Counts returned %v", err)
	}
}
