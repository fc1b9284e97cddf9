//go:build e2e

package monitoring

import (
	"encoding/hex"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	otlp "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/protobuf/proto"

	"github.com/forebay/forebay/system/testenv"
)

// collector receives spans by OTLP over HTTP.
type collector struct {
	mu    sync.Mutex
	spans map[string]span // by ID
}

type span struct{ name, parent string }

func (c *collector) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var data otlp.TracesData // has the same encoding as an export request
	body, err := io.ReadAll(r.Body)
	if err != nil || r.URL.Path != "/v1/traces" || proto.Unmarshal(body, &data) != nil {
		w.WriteHeader(http.StatusBadRequest)
		return
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	for _, process := range data.ResourceSpans {
		service := ""
		for _, a := range process.Resource.Attributes {
			if a.Key == "service.name" {
				service = strings.TrimPrefix(a.Value.GetStringValue(), "forebay-")
			}
		}

		for _, scope := range process.ScopeSpans {
			for _, s := range scope.Spans {
				id, parent := hex.EncodeToString(s.SpanId), hex.EncodeToString(s.ParentSpanId)
				c.spans[id] = span{service + ": " + s.Name, parent}
			}
		}
	}
}

// chains returns the path from the root to each span. A root's remote parent appears as its ID.
func (c *collector) chains() (all []string) {
	c.mu.Lock()
	defer c.mu.Unlock()

	for id := range c.spans {
		var chain []string
		for ; c.spans[id].name != ""; id = c.spans[id].parent {
			chain = append(chain, c.spans[id].name)
		}
		if id != "" {
			chain = append(chain, id)
		}
		slices.Reverse(chain)
		all = append(all, strings.Join(chain, " > "))
	}

	slices.Sort(all)
	return slices.Compact(all)
}

// TestTraces checks that a trace follows a request from a command or an HTTP client, through the
// master and the worker, to the under store.
func TestTraces(t *testing.T) {
	received := &collector{spans: map[string]span{}}
	server := httptest.NewServer(received)
	t.Cleanup(server.Close)

	c := startCluster(t, 1, "FOREBAY_TRACING_ENDPOINT="+server.URL, "FOREBAY_TRACING_SAMPLE=1",
		"OTEL_BSP_SCHEDULE_DELAY=50")
	for _, name := range []string{"cli", "hdfs", "s3"} {
		must(t, os.WriteFile(c.under+"/bucket/"+name, make([]byte, 2<<20), 0o644))
	}

	c.command(t, "fs", "cat", "/bucket/cli")
	c.command(t, "fs", "rm", "/bucket/cli")
	const caller = "00f067aa0ba902b7"
	_, err := get(t.Context(), "http://"+c.gateway.REST+"/webhdfs/v1/bucket/hdfs?op=OPEN",
		"Authorization", "Bearer "+c.token, "traceparent", "00-4bf92f3577b34da6a3ce929d0e0e4736-"+caller+"-01")
	must(t, err)
	object, err := c.s3.GetObject(t.Context(), "bucket", "s3", minio.GetObjectOptions{})
	must(t, err)
	_, err = io.Copy(io.Discard, object)
	must(t, err)

	testenv.EventuallyWithin(t, 20*time.Second, "the spans arrive", func() error {
		got := received.chains()
		for _, want := range []string{
			"cli: forebay fs cat > cli: client get_status > master: Execute > master: store stat",
			"cli: forebay fs cat > worker: Read > worker: store read",
			"cli: forebay fs rm > cli: client remove > master: Execute > master: store remove",
			caller + " > gateway: OPEN > worker: Read > worker: store read",
			"gateway: S3 GetObject > worker: Read > worker: store read",
		} {
			if !slices.Contains(got, want) {
				return fmt.Errorf("%q is not among:\n%s", want, strings.Join(got, "\n"))
			}
		}
		return nil
	})
}
