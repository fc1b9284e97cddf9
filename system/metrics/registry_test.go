package metrics

import (
	"bytes"
	"errors"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/forebay/forebay/system/testenv"
)

// TestDuplicateNamesPanic checks that registering a name twice in one part panics, whatever the
// metric types.
func TestDuplicateNamesPanic(t *testing.T) {
	makers := map[string]func(*Registry){
		"Count": func(r *Registry) { r.Count("x_total", "help", func() int64 { return 1 }) },
		"Value": func(r *Registry) { r.Value("x_total", "help", func() float64 { return 1 }) },
	}
	for first, make1 := range makers {
		for second, make2 := range makers {
			r := New()
			make1(r.Part("master"))
			make2(r.Part("worker"))

			func() {
				defer func() {
					if recover() == nil {
						t.Errorf("%s, then %s with the same name: no panic", first, second)
					}
				}()
				make2(r.Part("master"))
			}()
		}
	}
}

// TestHandlerRejectsOtherRequests checks that only GET and HEAD of the three paths are served.
func TestHandlerRejectsOtherRequests(t *testing.T) {
	testenv.Virtual(t, testHandlerRejectsOtherRequests)
}

func testHandlerRejectsOtherRequests(t *testing.T) {
	server := testenv.NewHTTPServer(New().Handler(nil, nil))
	defer server.Close()

	for _, tt := range []struct {
		method, path string
		code         int
	}{{"POST", "/metrics", 405}, {"DELETE", "/healthz", 405}, {"GET", "/", 404}, {"GET", "/debug/pprof", 404},
		{"HEAD", "/readyz", 200}} {
		request, err := http.NewRequest(tt.method, server.URL+tt.path, nil)
		if err != nil {
			t.Fatal(err)
		}

		response, err := server.Client().Do(request)
		if err != nil {
			t.Fatal(err)
		}

		_ = response.Body.Close()
		if response.StatusCode != tt.code {
			t.Errorf("%s %s: %d, want %d", tt.method, tt.path, response.StatusCode, tt.code)
		}
	}
}

// TestProbesAreIndependent checks that /healthz and /readyz each run only their own check, even
// under concurrent requests.
func TestProbesAreIndependent(t *testing.T) { testenv.Virtual(t, testProbesAreIndependent) }

func testProbesAreIndependent(t *testing.T) {
	var mu sync.Mutex
	calls := map[string]int{}
	check := func(name string, err error) Check {
		return func() error {
			mu.Lock()
			defer mu.Unlock()
			calls[name]++
			return err
		}
	}

	server := testenv.NewHTTPServer(New().Handler(check("healthy", errors.New("disk failed")), check("ready", nil)))
	defer server.Close()

	var wg sync.WaitGroup
	for range 5 {
		wg.Go(func() {
			if code, body := get(t, server.URL+"/healthz"); code != 503 || body != "disk failed\n" {
				t.Errorf("healthy: %d %q", code, body)
			}
			if code, _ := get(t, server.URL+"/readyz"); code != 200 {
				t.Errorf("ready: %d", code)
			}
		})
	}

	wg.Wait()
	if calls["healthy"] != 5 || calls["ready"] != 5 {
		t.Errorf("asked %v", calls)
	}
}

// TestLogLevels checks that each level passes itself and all higher levels, in both formats and in
// any case.
func TestLogLevels(t *testing.T) {
	levels := []string{"debug", "info", "warn", "error"}
	for i, level := range levels {
		for _, format := range []string{"text", "json", "JSON", "Text"} {
			var out bytes.Buffer
			log, err := NewLogger(&out, strings.ToUpper(level), format)
			if err != nil {
				t.Fatal(err)
			}

			log.Debug("said-debug")
			log.Info("said-info")
			log.Warn("said-warn")
			log.Error("said-error")

			for k, other := range levels {
				if got := strings.Contains(out.String(), "said-"+other); got != (k >= i) {
					t.Errorf("%s at level %s: written %v", other, level, got)
				}
			}
		}
	}
}
