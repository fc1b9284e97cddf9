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

// Usage is what a server's process needs.
type Usage struct {
	MemoryBytes int64 `json:"memory_bytes"` // resident
	Descriptors int   `json:"descriptors"`
	Goroutines  int   `json:"goroutines"`
	Watches     int   `json:"watches,omitempty"` // subscriptions that a master serves
}

// usage asks the kernel, and the process itself.
// A page that does not answer leaves the number of goroutines 0: the rest comes from the kernel, and is worth having.
func (f *fleet) usage(role string) Usage {
	n := f.c.Nodes(role)[0]
	u := Usage{MemoryBytes: n.Memory(), Descriptors: n.Descriptors()}
	if text, err := get(f.ctx, "http://"+f.doors[role]+"/metrics"); err == nil {
		u.Goroutines = metric(string(text), "go_goroutines")
		u.Watches = metric(string(text), "forebay_master_watches")
	}
	return u
}

// metric finds a value in the text of /metrics; 0 when it is not there.
func metric(text, name string) int {
	for line := range strings.SplitSeq(text, "\n") {
		if value, ok := strings.CutPrefix(line, name+" "); ok {
			number, _ := strconv.ParseFloat(strings.TrimSpace(value), 64)
			return int(number)
		}
	}
	return 0
}

// get fetches a page of a server's, within 20 seconds: a server that is busy with all clients answers late.
func get(ctx context.Context, url string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	answer, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, err
	}
	defer answer.Body.Close()
	if answer.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s: %s", url, answer.Status)
	}
	return io.ReadAll(answer.Body)
}

// The shape of the batched phase, as in package metadata: a loader that asks for many paths at a time.
const (
	batchSize     = 512
	batchInFlight = 4
)

// batched asks for statuses of the clients' files, many in a call, while all clients stay connected.
// It has a connection of its own. What counts is the rate that a master reaches while it holds the sessions and
// streams of all others.
func (f *fleet) batched() error {
	conn, err := host.NewReal().Dial(f.c.Masters()[0])
	if err != nil {
		return err
	}
	defer conn.Close()
	master, batches := proto.NewMetadataClient(conn), (f.cfg.Statuses+batchSize-1)/batchSize
	server, own, begin := f.c.CPU(""), testcluster.OwnCPU(), time.Now()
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
	f.cfg.Rec.Add(record.Row{Name: fmt.Sprintf("status batched, %d a call, beside them", batchSize), Run: 1, Ops: int64(batches * batchSize), Wall: time.Since(begin),
		ServerCPU: f.c.CPU("") - server, ClientCPU: testcluster.OwnCPU() - own})
	return nil
}

// batch asks for the files of batchSize clients from one on, and compares what each must be.
func (f *fleet) batch(master proto.MetadataClient, first int) error {
	ctx, cancel := context.WithTimeout(f.ctx, 20*time.Second)
	defer cancel()
	b := &proto.OperationBatch{TimeoutNs: int64(20 * time.Second), Identity: &proto.Identity{User: "root"}}
	for i := range batchSize {
		path := string(f.all[(first+i)%len(f.all)].path)
		b.Operations = append(b.Operations, &proto.Operation{Kind: &proto.Operation_GetStatus{GetStatus: &proto.GetStatus{Path: path}}})
	}
	answer, err := master.Execute(ctx, b)
	if err != nil {
		return err
	}
	if len(answer.Results) != batchSize {
		return fmt.Errorf("%d results for %d operations: %v", len(answer.Results), batchSize, answer.Error)
	}
	for i, r := range answer.Results {
		if m := f.all[(first+i)%len(f.all)]; r.Status.GetPath() != string(m.path) || r.Status.GetMode()&0o777 != m.mode {
			return fmt.Errorf("status of %s with mode %o answered %v", m.path, m.mode, r)
		}
	}
	return nil
}
