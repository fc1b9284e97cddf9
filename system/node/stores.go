package node

import (
	"context"
	"maps"
	"strconv"

	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/metrics"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/drivers"
)

// opener opens under stores with the wrappers of production: attempts are counted, and what is worth it is retried.
// It is shared by all tasks of a process, and keeps nothing of the stores that it opened but their counts.
type opener struct {
	h        host.Host
	drivers  drivers.Drivers
	counters *ufs.Counters
}

// newOpener makes an opener whose counters all of the process's stores share: the operator watches a store's load, not a
// mount's.
func newOpener(h host.Host, d drivers.Drivers, reg *metrics.Registry) *opener {
	o := &opener{h: h, drivers: d, counters: &ufs.Counters{}}
	exportStores(reg.Part("ufs"), o.counters)
	return o
}

// open opens a store and wraps it. The order, from the inside: count each attempt, throttle, retry, and what is left is final, so that
// nobody above tries again what has been tried for long enough. An error to open is final too. The caller closes the store.
func (o *opener) open(ctx context.Context, uri string, options map[string]string) (ufs.Store, error) {
	limits, options, err := limitsOf(options)
	if err != nil {
		return nil, err
	}
	s, err := o.drivers.Open(ctx, o.h, uri, options)
	if err != nil {
		return nil, ufs.FinalError(err)
	}
	return wrapStore(o.h, s, o.counters, limits), nil
}

// OpenStore opens an under store as masters and workers do, for commands that need one without a cluster. The caller closes it.
func OpenStore(ctx context.Context, h host.Host, uri string, options map[string]string) (ufs.Store, error) {
	return (&opener{h: h, counters: &ufs.Counters{}}).open(ctx, uri, options)
}

// limitsOf takes the limits out of a mount's options, and gives the others, which are the driver's.
// options is not changed: it is the mount table's. A bad limit is InvalidArgument, which the master meets first, when it tries the store for a new mount.
func limitsOf(options map[string]string) (limits ufs.ThrottleOptions, others map[string]string, err error) {
	const op = "open under store"
	if text, set := options[ufs.OptionMaxRequests]; set {
		n, err := strconv.Atoi(text)
		if err != nil || n <= 0 {
			return limits, nil, dfs.Errorf(dfs.InvalidArgument, op, "", "%s=%s: want requests a second, such as 500", ufs.OptionMaxRequests, text)
		}
		limits.RequestsPerSecond = float64(n)
	}
	if text, set := options[ufs.OptionMaxRate]; set {
		size, err := config.ParseSize(text)
		if err != nil || size < dfs.PageSizeBytes { // a page has to come within a reader's patience
			return limits, nil, dfs.Errorf(dfs.InvalidArgument, op, "", "%s=%s: want bytes a second, 1MiB or more", ufs.OptionMaxRate, text)
		}
		limits.BytesPerSecond = float64(size)
	}
	others = maps.Clone(options)
	delete(others, ufs.OptionMaxRequests)
	delete(others, ufs.OptionMaxRate)
	return limits, others, nil
}

// WrapStore adds what every process puts around a driver. The simulator puts the same around its own.
func WrapStore(h host.Host, s ufs.Store, c *ufs.Counters) ufs.Store {
	return wrapStore(h, s, c, ufs.ThrottleOptions{})
}

// wrapStore puts the throttle inside the retries, so that each attempt waits for its turn and a store in trouble is not asked more.
func wrapStore(h host.Host, s ufs.Store, c *ufs.Counters, limits ufs.ThrottleOptions) ufs.Store {
	s = ufs.Metrics(h, s, c)
	if limits != (ufs.ThrottleOptions{}) {
		s = ufs.Throttle(h, s, limits)
	}
	return ufs.Final(ufs.Retry(h, s, ufs.RetryOptions{}))
}

// exportStores shows the under-store counters, two series an operation. They are read when they are asked for, and cost
// nothing until then.
// The snapshot is of one moment for each series: two of them read in one scrape may be an attempt apart.
func exportStores(reg *metrics.Registry, c *ufs.Counters) {
	for i, op := range c.Snapshot() {
		reg.CounterFunc(op.Op.String()+"_total", "under-store requests of this kind, each attempt counted",
			func() float64 { return float64(c.Snapshot()[i].Calls) })
		reg.CounterFunc(op.Op.String()+"_errors_total", "under-store requests of this kind that failed",
			func() float64 {
				total := int64(0)
				for _, n := range c.Snapshot()[i].Errors {
					total += n
				}
				return float64(total)
			})
	}
}
