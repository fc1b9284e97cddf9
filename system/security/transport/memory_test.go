package transport

import (
	"context"
	"runtime"
	"testing"
	"time"

	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/security"
	"github.com/forebay/forebay/system/security/pki"
	"github.com/forebay/forebay/system/testenv"
)

func liveHeapBytes() int64 {
	runtime.GC()
	runtime.GC() // A sync.Pool keeps its buffers through one collection.

	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc)
}

// TestIdleConnectionMemory checks that neither end of a TLS connection keeps a large buffer.
func TestIdleConnectionMemory(t *testing.T) { testenv.Virtual(t, testIdleConnectionMemory) }

func testIdleConnectionMemory(t *testing.T) {
	ca := must(pki.Init(t.TempDir(), ""))
	dir := t.TempDir()
	must(ca.Issue(dir, pki.Request{Principal: "master/m", Expires: time.Now().Add(time.Hour)}))
	h := must(OpenServer(Config{Dir: dir}, security.Master, nil)).Host(&host.Real{})

	server := must(h.Listen("127.0.0.1:0"))
	defer server.Stop(t.Context())
	healthpb.RegisterHealthServer(server, health.NewServer())
	server.Serve()

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	const connections, limitBytes = 32, 512 << 10
	before := liveHeapBytes()
	for range connections {
		conn := must(h.Dial(server.Addr()))
		t.Cleanup(func() { _ = conn.Close() })
		must(healthpb.NewHealthClient(conn).Check(ctx, &healthpb.HealthCheckRequest{}))
	}

	if each := (liveHeapBytes() - before) / connections; each > limitBytes {
		t.Errorf("an idle connection holds %d bytes, want at most %d", each, limitBytes)
	}
}
