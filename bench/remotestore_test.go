//go:build e2e

package bench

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

	"github.com/forebay/forebay/bench/remotestore"
)

// startStore starts a store with one bucket.
func startStore(t *testing.T) (*remotestore.Store, *minio.Core) {
	s, err := remotestore.Start(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)

	c, err := minio.NewCore(strings.TrimPrefix(s.Endpoint, "http://"), &minio.Options{
		Creds: credentials.NewStaticV4(remotestore.AccessKey, remotestore.SecretKey, ""), Region: remotestore.Region,
	})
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
	s, c := startStore(t)
	const key, streams = "a dir/ü+%;?.bin", 4
	data := bytes.Repeat([]byte("0123456789"), 100_000)
	for _, tt := range []struct {
		model   remotestore.Model
		atLeast time.Duration
	}{
		{remotestore.Model{Latency: 200 * time.Millisecond}, 200 * time.Millisecond},
		{remotestore.Model{StreamBandwidth: 5e6}, 200 * time.Millisecond},
		// The total limit allows a burst of one chunk.
		{remotestore.Model{TotalBandwidth: 10e6}, 370 * time.Millisecond},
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
		want := remotestore.Counts{
			Requests: 2 * streams, ReadBytes: streams * 1e6, WrittenBytes: streams * 1e6, Gets: streams,
		}
		if got := after.Since(before); err != nil || got != want {
			t.Errorf("%+v: the counts are %+v: %v", tt.model, got, err)
		}
	}
}

// TestRequestRate checks that requests above the limit get S3's SlowDown error and are counted.
func TestRequestRate(t *testing.T) {
	s, _ := startStore(t)
	if err := s.SetModel(remotestore.Model{RequestRate: 1}); err != nil {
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
	_, c := startStore(t)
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
	s, _ := startStore(t)
	process, err := os.FindProcess(s.PID)
	if err != nil {
		t.Fatal(err)
	}

	_ = process.Kill()
	_, _ = process.Wait()
	if _, err := s.Counts(); err == nil || !strings.Contains(err.Error(), "stopped") {
		t.Errorf("Counts returned %v", err)
	}
}
