package harness

import (
	"errors"
	"net/http/pprof"
	"runtime"
	"sync"
	"testing"

	"github.com/forebay/forebay/system/testenv"
)

// TestLiveHeap checks that the heap includes retained memory, but not pooled buffers.
func TestLiveHeap(t *testing.T) { testenv.Virtual(t, testLiveHeap) }

func testLiveHeap(t *testing.T) {
	server := testenv.NewHTTPServer(pprof.Handler("heap"))
	defer server.Close()

	address := server.Listener.Addr().String()
	before, err := LiveHeapMB(t.Context(), address)
	retained := make([]byte, 20e6)
	var pool sync.Pool
	pool.Put(new([40e6]byte))
	after, err2 := LiveHeapMB(t.Context(), address)
	if err := errors.Join(err, err2); err != nil || after-before < 10 || after-before > 30 {
		t.Errorf("the heap grew from %v to %v MB, want by 20 MB: %v", before, after, err)
	}
	runtime.KeepAlive(retained)
}

func TestHeapExcept(t *testing.T) { testenv.Virtual(t, testHeapExcept) }

func testHeapExcept(t *testing.T) {
	server := testenv.NewHTTPServer(pprof.Handler("heap"))
	defer server.Close()

	retained := make([][]byte, 25_000)
	for i := range retained {
		retained[i] = make([]byte, 4096)
	}

	runtime.GC()
	all, err := HeapExceptMB(t.Context(), server.Listener.Addr().String(), nil)
	rest, restErr := HeapExceptMB(t.Context(), server.Listener.Addr().String(), []string{"testHeapExcept"})
	if err := errors.Join(err, restErr); err != nil || all-rest < 50 || all-rest > 200 {
		t.Errorf("%v MB in all, and %v without this test's 100 MB: %v", all, rest, err)
	}
	runtime.KeepAlive(retained)
}
