package harness

import (
	"context"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/forebay/forebay/system/host/sockets"
)

// Scrape returns the Prometheus metrics at address (HOST:PORT), by their names with any labels. It
// returns an error if one of the required metrics is absent.
func Scrape(ctx context.Context, address string, required ...string) (map[string]float64, error) {
	text, err := HTTPGet(ctx, address, "/metrics")
	if err != nil {
		return nil, err
	}

	values := map[string]float64{}
	for line := range strings.SplitSeq(string(text), "\n") {
		space := strings.LastIndexByte(line, ' ')
		if value, err := strconv.ParseFloat(line[space+1:], 64); err == nil && space > 0 && line[0] != '#' {
			values[line[:space]] = value
		}
	}

	for _, name := range required {
		if _, ok := values[name]; !ok {
			return nil, fmt.Errorf("the process at %s has no metric %s", address, name)
		}
	}
	return values, nil
}

// HeapProfile makes the process that serves /debug/pprof at address collect its garbage, and
// returns its heap profile.
func HeapProfile(ctx context.Context, address string) ([]byte, error) {
	return HTTPGet(ctx, address, "/debug/pprof/heap?gc=1")
}

// LiveHeapMB is like HeapProfile, but returns the size of the heap, without pooled buffers.
func LiveHeapMB(ctx context.Context, address string) (_ float64, err error) {
	var profile []byte
	for range 2 { // A sync.Pool keeps its buffers through one collection.
		profile, err = HTTPGet(ctx, address, "/debug/pprof/heap?gc=1&debug=1")
		if err != nil {
			return 0, err
		}
	}

	var size float64
	_, rest, _ := strings.Cut(string(profile), "\n# HeapAlloc = ")
	if _, err := fmt.Sscan(rest, &size); err != nil {
		return 0, fmt.Errorf("%s returned %.80q instead of a heap profile", address, profile)
	}
	return size / 1e6, nil
}

// HeapExceptMB estimates the live heap from its profile, without the allocations whose stacks
// contain one of the given strings. The profile has one sample for about 0.5 MB.
func HeapExceptMB(ctx context.Context, address string, except []string) (float64, error) {
	profile, err := HTTPGet(ctx, address, "/debug/pprof/heap?gc=1&debug=1")
	if err != nil {
		return 0, err
	}

	const sampleBytes = 512 << 10 // the default of runtime.MemProfileRate
	total := 0.0
	_, samples, _ := strings.Cut(string(profile), "\n")
	for sample := range strings.SplitSeq(samples, "\n\n") {
		var objects, bytes int64
		_, err := fmt.Sscanf(sample, "%d: %d [", &objects, &bytes)
		excepted := slices.ContainsFunc(except, func(name string) bool { return strings.Contains(sample, name) })
		if err == nil && objects > 0 && !excepted {
			chance := 1 - math.Exp(-float64(bytes/objects)/sampleBytes) // of being sampled
			total += float64(bytes) / chance
		}
	}
	return total / 1e6, nil
}

// httpClient connects through package sockets, so that tests can run in virtual time.
var httpClient = &http.Client{Transport: &http.Transport{
	IdleConnTimeout: 90 * time.Second,
	DialContext: func(ctx context.Context, _, address string) (net.Conn, error) {
		return sockets.Dial(ctx, address)
	},
}}

// HTTPGet returns the body at a path of a server's host:port. It waits at most two minutes.
func HTTPGet(ctx context.Context, address, path string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()

	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+address+path, nil)
	if err != nil {
		return nil, err
	}

	response, err := httpClient.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()

	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("get %s: %s", request.URL, response.Status)
	}
	return io.ReadAll(response.Body)
}
