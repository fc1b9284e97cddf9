package node

import (
	"bytes"
	"context"
	"log/slog"
	"math"
	"net/url"
	"os"
	"runtime"
	"runtime/pprof"
	"time"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	"go.opentelemetry.io/otel/sdk/resource"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"
	"google.golang.org/grpc"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/metrics"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/security/transport"
	"github.com/forebay/forebay/system/tracing"
	"github.com/forebay/forebay/system/version"
)

// Monitor holds what a process reports about itself: its metrics, traces, recent log and
// configuration.
type Monitor struct {
	Metrics *metrics.Registry
	Log     *slog.Logger // limits the rate of repeated lines
	Tracer  trace.Tracer // nil unless tracing.endpoint is set

	cfg      *config.Config
	recent   metrics.RecentLog
	provider *sdktrace.TracerProvider // nil if Tracer is
	http     *httpServer
}

// NewMonitor returns the Monitor of a process with the given role, such as "master". The caller
// must close it.
func NewMonitor(cfg *config.Config, role string, log *slog.Logger) (*Monitor, error) {
	m := &Monitor{Metrics: metrics.New(), cfg: cfg}
	m.Log = metrics.RateLimited(m.recent.Tee(log))
	m.Metrics.Values("build_info", "Always 1. The labels describe the process.",
		[]string{"role", "version", "goversion"},
		func(emit metrics.Emit) { emit(1, role, version.Version, runtime.Version()) })
	if cfg.Tracing.Endpoint == "" {
		return m, nil
	}

	endpoint, err := url.Parse(cfg.Tracing.Endpoint)
	var exporter sdktrace.SpanExporter
	if err == nil {
		if endpoint.Path == "" || endpoint.Path == "/" {
			endpoint.Path = "/v1/traces"
		}
		exporter, err = otlptracehttp.New(context.Background(), otlptracehttp.WithEndpointURL(endpoint.String()))
	}

	if err != nil {
		return nil, dfs.Errorf(dfs.InvalidArgument, "set up tracing", config.MaskURI(cfg.Tracing.Endpoint),
			"%s: check tracing.endpoint", config.MaskURI(err.Error()))
	}

	otel.SetErrorHandler(otel.ErrorHandlerFunc(func(err error) {
		m.Log.Warn("cannot export traces; check tracing.endpoint", "error", err)
	}))

	machine, _ := os.Hostname() // The name only labels spans.
	m.provider = sdktrace.NewTracerProvider(
		sdktrace.WithBatcher(exporter), // It drops spans when its queue of 2,048 is full.
		sdktrace.WithSampler(sdktrace.ParentBased(sdktrace.TraceIDRatioBased(cfg.Tracing.Sample))),
		sdktrace.WithResource(resource.NewSchemaless(attribute.String("service.name", "forebay-"+role),
			attribute.String("service.version", version.Version), attribute.String("host.name", machine))))

	m.Tracer = m.provider.Tracer(tracing.Scope)
	return m, nil
}

// Serve starts the HTTP server for metrics and health probes, unless c has no address.
func (m *Monitor) Serve(c config.HTTP, t *transport.Transport, healthy, ready metrics.Check) (err error) {
	m.Metrics.Value("certificate_expiry_timestamp_seconds",
		"Unix time at which the process's certificate or its CA expires, or +Inf if it has none.", func() float64 {
			if expiry := t.Expiry(); !expiry.IsZero() {
				return float64(expiry.Unix())
			}
			return math.Inf(1)
		})

	m.http, err = startHTTP(c, t, m.Metrics, healthy, func() error {
		if err := t.Ready(); err != nil || ready == nil {
			return err
		}
		return ready()
	})
	return err
}

// ClientReady returns the readiness check of a process that serves through c, such as a mount.
func ClientReady(c *client.Client) metrics.Check {
	return func() error {
		ctx, cancel := context.WithTimeout(context.Background(), readyTimeout)
		defer cancel()
		return fuseclient.For(c).CheckMasters(ctx)
	}
}

// readyTimeout is how long a readiness check waits for the masters.
const readyTimeout = 2 * time.Second

// flushTimeout limits how long an unreachable collector can delay the exit of a process.
const flushTimeout = time.Second

// Close stops the HTTP server and exports the remaining spans. It is idempotent.
func (m *Monitor) Close() {
	m.http.close()
	if m.provider != nil {
		ctx, cancel := context.WithTimeout(context.Background(), flushTimeout)
		defer cancel()
		if err := m.provider.Shutdown(ctx); err != nil {
			otel.Handle(err)
		}
	}
}

// closeOnError is deferred by functions that start a server.
func (m *Monitor) closeOnError(err *error) {
	if *err != nil {
		m.Close()
	}
}

// observe returns a registrar whose RPCs continue their callers' traces, and are counted in
// requests. The Metadata and Callbacks services are not counted: their streams last for as long as
// a client runs, and the master counts each operation in them.
func (m *Monitor) observe(s grpc.ServiceRegistrar, requests *metrics.Requests) grpc.ServiceRegistrar {
	return rpc.Observe(s, func(ctx context.Context, service, method string) (context.Context, func(error)) {
		began := time.Now()
		ctx, span := tracing.Incoming(ctx, m.Tracer, method)
		return ctx, func(err error) {
			span.End(err)
			if service != proto.Metadata_ServiceDesc.ServiceName && service != proto.Callbacks_ServiceDesc.ServiceName {
				requests.Observe(method, metrics.Result(err), time.Since(began))
			}
		}
	})
}

// kindResults describes the label "result" where it comes from metrics.Result.
const kindResults = "ok or the kind of error, such as not_found"

// maxGoroutinesBytes keeps a proto.Diagnostics below gRPC's size limit.
const maxGoroutinesBytes = 4 << 20

// diagnostics describes the process, for the GetDiagnostics RPCs.
func (m *Monitor) diagnostics(q *proto.GetDiagnosticsRequest) *proto.Diagnostics {
	d := &proto.Diagnostics{}
	defaults := config.Keys()
	for i, s := range (&config.Loaded{Config: m.cfg}).Settings() {
		d.Settings = append(d.Settings,
			&proto.Diagnostics_Setting{Key: s.Key, Value: s.Value, DefaultValue: defaults[i].Value, Doc: s.Doc})
	}

	if !q.SettingsOnly {
		var stacks bytes.Buffer
		_ = pprof.Lookup("goroutine").WriteTo(&stacks, 1) // A bytes.Buffer never fails.
		d.Metrics = m.Metrics.Text()
		d.Log = m.recent.Text()
		d.Goroutines = stacks.Next(maxGoroutinesBytes)
	}
	return d
}

// AddClient registers the metrics of the process's client.
func (m *Monitor) AddClient(c *client.Client) {
	reg := m.Metrics.Part("client")
	reg.Count("read_bytes_total", "Bytes read.", func() int64 { return c.Stats().BytesRead })
	reg.Count("cached_read_bytes_total", "Bytes read that a worker had cached.",
		func() int64 { return c.Stats().BytesFromCache })
	reg.Count("local_read_bytes_total", "Cached bytes that were read by short-circuit reads.",
		func() int64 { return c.Stats().BytesLocal })
	reg.Count("written_bytes_total", "Bytes written.", func() int64 { return c.Stats().BytesWritten })
	reg.Count("failovers_total", "Reads and writes that continued on another worker.",
		func() int64 { return c.Stats().Failovers })
	reg.Count("corrupt_chunks_total", "Chunks that failed their checksums and were read again.",
		func() int64 { return c.Stats().CorruptChunks })
	reg.Count("metadata_cache_hits_total", "Lookups served by the client's metadata cache.",
		func() int64 { return c.Stats().MetadataCacheHits })
	reg.Count("metadata_cache_misses_total", "Lookups that missed the client's metadata cache.",
		func() int64 { return c.Stats().MetadataCacheMisses })
	reg.Count("locks_lost_total", "Times that the client lost its locks on a file to another client.",
		func() int64 { return c.Stats().LocksLost })
	reg.Count("readahead_bytes", "Memory reserved for readahead.", func() int64 { return c.Stats().ReadBufferBytes })
}
