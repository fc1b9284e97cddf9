package experiments

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/namespace"
	"github.com/forebay/forebay/bench/plot"
	"github.com/forebay/forebay/bench/remotestore"
	"github.com/forebay/forebay/bench/testbed"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/gateway/auth"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/node/testcluster"
	"github.com/forebay/forebay/workloads"
	"github.com/forebay/forebay/workloads/content"
)

// The systems of the gateways experiment.
const (
	viaGateway  = "Forebay gateway"
	remoteStore = "S3 direct"
	localServer = "versitygw, local disk"
)

type gatewayScenario struct {
	SmallObjects int           `yaml:"smallObjects"` // of 100 KiB
	LargeMiB     int           `yaml:"largeMiB"`
	Threads      int           `yaml:"threads"` // for the small objects
	Warm         time.Duration `yaml:"warm"`    // how long a warm phase repeats, at least
	Runs         int           `yaml:"runs"`
	UploadMiB    int           `yaml:"uploadMiB"` // of the multipart upload
	Keys         int           `yaml:"keys"`      // of the long listing
}

func gateways() Experiment {
	return define(Experiment{Name: "gateways", Suite: SuiteMain, Question: "How fast is the S3 gateway?"},
		gatewayScenario{1000, 1024, 16, 2 * time.Second, 3, 5120, 5e6},
		gatewayScenario{32, 20, 8, 100 * time.Millisecond, 1, 100, 1e4},
		func(ctx context.Context, e *env, s gatewayScenario) error {
			g := &gatewayRun{e, s}
			var trials []func(int) error
			for _, system := range []string{remoteStore, viaGateway, localServer} {
				trials = append(trials, func(run int) error { return g.trial(ctx, system, run) })
			}

			err := harness.CheckSpace(os.TempDir(), int64(4*max(s.UploadMiB, s.LargeMiB))<<20, "lower uploadMiB")
			if err == nil {
				err = harness.Repeat(ctx, s.Runs, false, trials...)
			}

			if err == nil {
				err = g.with(ctx, viaGateway, func(p *endpoint) error {
					return e.bed.Unthrottled(ctx, func() error { return g.multipart(ctx, p) })
				})
			}

			if err == nil {
				err = e.withCluster(ctx, namespace.Config{Masters: 1}, func(c *namespace.Cluster) error {
					return g.longListing(ctx, c)
				})
			}
			return err
		}, func(r *harness.Result) []plot.Figure {
			panels := func(what, unit, metric string, phases ...string) (all []plot.Panel) {
				for _, phase := range phases {
					all = append(all, r.Panel(fmt.Sprintf("%s (%s)", phase, unit), what+", "+phase, 0, metric))
				}
				return all
			}

			return withData(
				bars("small", "Objects of 100 KiB",
					panels("small", "objects/s", "objects_per_s", "warm GET", "cold GET", "PUT")...),
				bars("large", "One large object",
					panels("large", "MB/s", "mb_per_s", "warm GET", "cold GET", "PUT")...),
				bars("list", "Listing the small objects", panels("list", "ms per page", "page_ms", "warm", "cold")...))
		})
}

// gatewayRun is the state of the gateways experiment.
type gatewayRun struct {
	*env
	gatewayScenario
}

// endpoint is a running S3 server with a client.
type endpoint struct {
	s3        minio.Core
	processes harness.Processes
}

func newEndpoint(address, id, secret string, processes harness.Processes) (*endpoint, error) {
	transport, err := minio.DefaultTransport(false)
	if err != nil {
		return nil, err
	}

	transport.MaxIdleConnsPerHost = 256
	c, err := minio.NewCore(strings.TrimPrefix(address, "http://"), &minio.Options{
		Creds: credentials.NewStaticV4(id, secret, ""), Region: remotestore.Region, Transport: transport, MaxRetries: 1,
	})
	if err != nil {
		return nil, err
	}
	return &endpoint{*c, processes}, nil
}

// startGateway adds a gateway to a cluster, with an access key for the current user.
func startGateway(ctx context.Context, cluster *testcluster.Cluster) (*endpoint, error) {
	c, err := cluster.Client(nil)
	if err != nil {
		return nil, err
	}
	defer func() { _ = c.Close() }()

	key, err := auth.NewStore(c).Create(ctx, auth.Credential{Kind: auth.Key, User: client.CurrentUser().User})
	if err != nil {
		return nil, err
	}

	g, err := cluster.Gateway(ctx, "gateway")
	if err != nil {
		return nil, err
	}
	return newEndpoint(g.S3, key.ID, key.Secret, harness.ProcessesOf(cluster))
}

// with calls use with the endpoint of a system, whose caches are empty.
func (g *gatewayRun) with(ctx context.Context, system string, use func(*endpoint) error) (err error) {
	store, err := g.bed.Store(ctx)
	if err != nil {
		return err
	}

	var p *endpoint
	if address := map[string]string{remoteStore: store.Endpoint, localServer: store.Server}[system]; address != "" {
		p, err = newEndpoint(address, remotestore.AccessKey, remotestore.SecretKey, nil)
	} else {
		var in *testbed.Instance
		in, err = g.bed.Start(ctx, testbed.Of(testbed.Forebay), nil)
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, in.Close()) }()
		p, err = startGateway(ctx, in.Cluster)
	}

	if err != nil {
		return err
	}
	return use(p)
}

func (p *endpoint) put(ctx context.Context, key string, size int64) error {
	_, err := p.s3.Client.PutObject(ctx, testbed.Bucket, key, io.NewSectionReader(content.Of(key, 0), 0, size), size,
		minio.PutObjectOptions{DisableContentSha256: true})
	return err
}

// get reads an object in one request, and checks every byte.
func (p *endpoint) get(ctx context.Context, key string, size int64) error {
	body, _, _, err := p.s3.GetObject(ctx, testbed.Bucket, key, minio.GetObjectOptions{})
	if err != nil {
		return err
	}
	defer body.Close()

	buffer := make([]byte, min(size, 1<<20))
	for offset := int64(0); offset < size; offset += int64(len(buffer)) {
		buffer = buffer[:min(int64(len(buffer)), size-offset)]
		if _, err := io.ReadFull(body, buffer); err != nil {
			return fmt.Errorf("read %s: %w", key, err)
		} else if content.Of(key, 0).FirstMismatch(buffer, offset) >= 0 {
			return fmt.Errorf("read %s: %w", key, workloads.ErrWrongData)
		}
	}
	return nil
}

// list lists a prefix, checks the order and number of its keys, and returns the latency of each
// page.
func (p *endpoint) list(bucket, prefix string, want int) (pages []time.Duration, _ error) {
	keys, last := 0, ""
	for page := (minio.ListBucketV2Result{IsTruncated: true}); page.IsTruncated; {
		began := time.Now()
		var err error
		page, err = p.s3.ListObjectsV2(bucket, prefix, "", page.NextContinuationToken, "", 1000)
		if err != nil {
			return nil, err
		}

		pages = append(pages, time.Since(began))
		for _, o := range page.Contents {
			if o.Key <= last {
				return nil, fmt.Errorf("the key %q is listed after %q", o.Key, last)
			}
			last = o.Key
			if !strings.HasSuffix(last, "/") {
				// Forebay keeps a marker for each directory in the store.
				keys++
			}
		}
	}

	if keys != want {
		return nil, fmt.Errorf("%d of %d keys are listed", keys, want)
	}
	return pages, nil
}

// trial writes the objects to a system, restarts it, and then lists and reads them twice.
func (g *gatewayRun) trial(ctx context.Context, system string, run int) error {
	type transfer func(*endpoint, context.Context, string, int64) error
	measure := func(p *endpoint, name, unit string, atLeast time.Duration, work func() (float64, error)) error {
		m := harness.Metrics{}
		total := 0.0
		began := time.Now()
		stop := g.bed.WatchStore(p.processes)

		for total == 0 || time.Since(began) < atLeast {
			n, err := work()
			total += n
			if err != nil {
				return fmt.Errorf("%s, %s: %w", system, name, err)
			}
		}

		m[unit] = total / time.Since(began).Seconds()
		stop(m)
		if unit == "page_ms" {
			m[unit] = 1000 / m[unit]
		}

		g.result.Add(harness.Point{Case: name, System: system}, run, m)
		return nil
	}

	both := func(p *endpoint, phase string, atLeast time.Duration, do transfer) error {
		return errors.Join(measure(p, "small, "+phase, "objects_per_s", atLeast, func() (float64, error) {
			return float64(g.SmallObjects), workloads.Parallel(ctx, host.NewReal(), g.Threads, g.SmallObjects,
				func(ctx context.Context, i int) error { return do(p, ctx, fmt.Sprintf("small/%06d", i), 100<<10) })
		}), measure(p, "large, "+phase, "mb_per_s", atLeast, func() (float64, error) {
			return float64(g.LargeMiB<<20) / 1e6, do(p, ctx, "large", int64(g.LargeMiB)<<20)
		}))
	}

	err := g.with(ctx, system, func(p *endpoint) error { return both(p, "PUT", 0, (*endpoint).put) })
	if err == nil {
		err = g.with(ctx, system, func(p *endpoint) error {
			list := func() (float64, error) {
				pages, err := p.list(testbed.Bucket, "small/", g.SmallObjects)
				return float64(len(pages)), err
			}
			return errors.Join(measure(p, "list, cold", "page_ms", 0, list), both(p, "cold GET", 0, (*endpoint).get),
				measure(p, "list, warm", "page_ms", g.Warm, list), both(p, "warm GET", g.Warm, (*endpoint).get))
		})
	}
	return errors.Join(err, g.bed.Clear(ctx))
}

// multipart uploads a large object, and measures its completion.
func (g *gatewayRun) multipart(ctx context.Context, p *endpoint) error {
	const key, partBytes = "upload", 64 << 20
	size := int64(g.UploadMiB) << 20
	id, err := p.s3.NewMultipartUpload(ctx, testbed.Bucket, key, minio.PutObjectOptions{})
	if err != nil {
		return err
	}

	parts := make([]minio.CompletePart, (size+partBytes-1)/partBytes)
	all := harness.Metrics{}
	stop := harness.Watch(p.processes)

	err = workloads.Parallel(ctx, host.NewReal(), 4, len(parts), func(ctx context.Context, i int) error {
		i = len(parts) - 1 - i
		data := io.NewSectionReader(content.Of(key, 0), int64(i)*partBytes, min(partBytes, size-int64(i)*partBytes))
		part, err := p.s3.PutObjectPart(ctx, testbed.Bucket, key, id, i+1, data, data.Size(),
			minio.PutObjectPartOptions{DisableContentSha256: true})
		parts[i] = minio.CompletePart{PartNumber: i + 1, ETag: part.ETag}
		return err
	})

	stop(all)
	if err != nil {
		return err
	}

	m := harness.Metrics{}
	gateway := p.processes["gateway"][0]
	began := time.Now()
	before := bytesRead(gateway)
	stop = g.bed.WatchStore(p.processes)
	if _, err = p.s3.CompleteMultipartUpload(ctx, testbed.Bucket, key, id, parts,
		minio.PutObjectOptions{}); err != nil {
		return err
	}

	m["complete_s"], m["gateway_read_mb"] = time.Since(began).Seconds(), float64(bytesRead(gateway)-before)/1e6
	stop(m)
	m["rss_mb.gateway"] = max(m["rss_mb.gateway"], all["rss_mb.gateway"])
	g.result.Add(harness.Point{Case: "multipart completion", System: viaGateway}, 1, m)
	return errors.Join(p.get(ctx, key, size), g.bed.Clear(ctx))
}

// bytesRead returns how much a process has read from files and sockets.
func bytesRead(pid int) (n int64) {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/io", pid)) // If the process is gone, its requests fail.
	_, _ = fmt.Sscanf(string(text), "rchar: %d", &n)
	return n
}

// longListing imports a large tree, and lists it without a delimiter.
func (g *gatewayRun) longListing(ctx context.Context, c *namespace.Cluster) error {
	t, err := namespace.NewTree(int64(g.Keys), false)
	if err == nil {
		_, err = c.Import(ctx, t, nil)
	}
	if err != nil {
		return err
	}

	p, err := startGateway(ctx, c.Cluster)
	if err != nil {
		return err
	}

	var pages []time.Duration
	m, err := harness.Time("keys", p.processes, func() (_ int64, err error) {
		pages, err = p.list(strings.TrimPrefix(namespace.Root, "/"), "", g.Keys)
		return int64(g.Keys), err
	})
	if err == nil {
		m["p50_ms"] = harness.Milliseconds(harness.Quantile(pages, 0.5))
		m["p99_ms"] = harness.Milliseconds(harness.Quantile(pages, 0.99))
		g.result.Add(harness.Point{Case: "long listing", System: viaGateway}, 1, m)
	}
	return err
}
