package s3_test

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/ufs/drivers"
	"github.com/forebay/forebay/system/ufs/ufstest"
	"github.com/forebay/forebay/system/ufs/ufstest/s3server"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestDamagedUploads(t *testing.T) {
	server := s3server.Start(t)
	testDamagedUploads(t, server.Bucket(t), server.Options())
}

// testDamagedUploads checks that a real server rejects data that a proxy has changed, and that the
// write then sends it again.
func testDamagedUploads(t *testing.T, bucket string, options map[string]string) {
	endpoint, err := url.Parse(options["endpoint"])
	must(t, err)

	var damage atomic.Bool
	forward := httputil.NewSingleHostReverseProxy(endpoint)
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		if bytes.HasPrefix(body, []byte("xxxx")) && damage.Swap(false) {
			body[0] = 'y'
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
		forward.ServeHTTP(w, r)
	}))
	defer proxy.Close()

	options["endpoint"] = proxy.URL
	options["part_size"] = fmt.Sprint(5 << 20)
	s, err := drivers.Open(t.Context(), host.NewReal(), "s3://"+bucket, options)
	must(t, err)

	for _, size := range []int{10, twoPartsBytes} {
		damage.Store(true)
		name := fmt.Sprint(size)
		must(t, commit(t, s, name, strings.Repeat("x", size), absent))
		if got := ufstest.Get(t.Context(), t, s, name, 0, 4); string(got) != "xxxx" || damage.Load() {
			t.Errorf("an object of %d bytes begins with %q", size, got)
		}
	}
}
