package clients

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/forebay/forebay/bench/record"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/node/testcluster"
	"github.com/forebay/forebay/system/proto"
)

// Usage is the resource usage of a server process.
type Usage struct {
	MemoryBytes int64 `json:"memoryBytes"` // resident set size
	Descriptors int   `json:"descriptors"`
	Goroutines  int   `json:"goroutines"`
	// Open invalidation streams to clients; masters only.
	CallbackStreams int `json:"callbackStreams,omitempty"`
}

// usage returns a server's resource usage from /proc and its metrics endpoint. If the endpoint does
// not respond, the values from it are 0.
func (f *fleet) usage(role string) Usage {
	n := f.c.Nodes(role)[0]
	u := Usage{MemoryBytes: n.Memory(), Descriptors: n.Descriptors()}
	if text, err := get(f.ctx, "http://"+f.httpAddrs[role]+"/metrics"); err == nil {
		u.Goroutines = metric(string(text), "go_goroutines")
		u.CallbackStreams = metric(string(text), "forebay_master_callback_streams")
	}
	return u
}

// metric returns the value of a metric in Prometheus text format, or 0 if it is missing.
func metric(text, name string) int {
	for line := range strings.SplitSeq(text, "\n") {
		if value, ok := strings.CutPrefix(line, name+" "); ok {
			number, _ := strconv.ParseFloat(strings.TrimSpace(value), 64)
			return int(number)
		}
	}
	return 0
}

// get fetches a URL with a timeout that is long enough for a heavily loaded server.
func get(ctx context.Context, url string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s: %s", url, response.Status)
	}
	return io.ReadAll(response.Body)
}

// The batch size and concurrency of the batched phase, which match package metadata.
const (
	batchSize     = 512
	batchInFlight = 4
)

// batched stats the clients' files in large batches over a separate connection. It measures the
// master's throughput while it holds all the clients' sessions and streams.
func (f *fleet) batched() error {
	conn, err := host.NewReal().Dial(f.c.Masters()[0])
	if err != nil {
		return err
	}
	defer conn.Close()
	master, batches := proto.NewMetadataClient(conn), (f.cfg.Statuses+batchSize-1)/batchSize
	server, own, start := f.c.CPU(""), testcluster.OwnCPU(), time.Now()
	errs := make([]error, batchInFlight)
	var wg sync.WaitGroup
	for caller := range errs {
		wg.Go(func() {
			for i := caller; i < batches && errs[caller] == nil; i += batchInFlight {
				errs[caller] = f.batch(master, i*batchSize)
			}
		})
	}
	wg.Wait()
	for _, err := range errs {
		if err != nil {
			return fmt.Errorf("clients: batched status: %w", err)
		}
	}
	f.cfg.Rec.Add(record.Row{
		Name: fmt.Sprintf("status batched, %d a call, clients connected", batchSize), Run: 1,
		Ops: int64(batches * batchSize), Wall: time.Since(start),
		ServerCPU: f.c.CPU("") - server, ClientCPU: testcluster.OwnCPU() - own,
	})
	return nil
}

// batch stats and verifies the files of batchSize clients, starting at index first.
func (f *fleet) batch(master proto.MetadataClient, first int) error {
	ctx, cancel := context.WithTimeout(f.ctx, 20*time.Second)
	defer cancel()
	b := &proto.OperationBatch{TimeoutNs: int64(20 * time.Second), Identity: &proto.Identity{User: "root"}}
	for i := range batchSize {
		path := string(f.all[(first+i)%len(f.all)].path)
		b.Operations = append(b.Operations,
			&proto.Operation{Kind: &proto.Operation_GetStatus{GetStatus: &proto.GetStatus{Path: path}}})
	}
	response, err := master.Execute(ctx, b)
	if err != nil {
		return err
	}
	if len(response.Results) != batchSize {
		return fmt.Errorf("%d results for %d operations: %v", len(response.Results), batchSize, response.Error)
	}
	for i, r := range response.Results {
		if m := f.all[(first+i)%len(f.all)]; r.Status.GetPath() != string(m.path) ||
			r.Status.GetMode()&0o777 != m.mode {
			return fmt.Errorf("stat of %s, expecting mode %o, returned %v", m.path, m.mode, r)
		}
	}
	return nil
}
