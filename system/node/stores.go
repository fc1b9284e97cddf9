package node

import (
	"cmp"
	"context"
	"maps"
	"strconv"
	"sync"
	"time"

	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/flow"
	"github.com/forebay/forebay/system/metrics"
	"github.com/forebay/forebay/system/node/wiring"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/drivers"
)

// storeOpener opens under stores with the production wrappers for metrics, throttling and retries.
// It is safe for concurrent use.
type storeOpener struct {
	h        host.Host
	drivers  drivers.Drivers
	counters storeCounters
	allowed  drivers.AllowList
	security *config.Security // nil unless the opener is a master's

	mu      sync.Mutex
	outages flow.RecentMap[dfs.Path, openFailure] // by under-store mount
}

// maxOpenFailures bounds storeOpener.outages.
const maxOpenFailures = 1024

// openFailure records that a store was away. Its error is returned for a while, so that the callers
// that wait for the store do not each send a request.
type openFailure struct {
	err error
	at  time.Time
}

// newStoreOpener returns a storeOpener, and adds its metrics to reg.
func newStoreOpener(h host.Host, d drivers.Drivers, reg *metrics.Registry) *storeOpener {
	o := &storeOpener{h: h, drivers: d}
	o.outages.Limit = maxOpenFailures
	o.counters.register(reg.Part("store"))
	return o
}

// open opens an under store and adds metrics, throttling and retries. It returns StoreUnavailable
// if the store is away. The caller must close the store.
func (o *storeOpener) open(
	ctx context.Context, mount dfs.Path, uri string, options map[string]string,
) (ufs.Store, error) {
	if err := o.allowed.Check(uri, options); err != nil {
		return nil, err
	}
	if marked, _ := strconv.ParseBool(options[ufs.OptionServerAuth]); marked {
		return o.openUnchecked(ctx, mount, uri, options)
	}

	options, ok := drivers.WithoutServerCredentials(uri, options)
	if !ok {
		return nil, dfs.Errorf(dfs.PermissionDenied, "open under store", config.MaskURI(uri), "it has no credentials: "+
			"give them as options, or add --option %s=true to use those of the masters and workers",
			ufs.OptionServerAuth)
	}
	return o.openUnchecked(ctx, mount, uri, options)
}

// openUnchecked is like open, but applies no policy.
func (o *storeOpener) openUnchecked(
	ctx context.Context, mount dfs.Path, uri string, options map[string]string,
) (ufs.Store, error) {
	dropsEncryption, err := strconv.ParseBool(cmp.Or(options[ufs.OptionDropEncryption], "false"))
	if err != nil {
		return nil, ufs.InvalidOption(ufs.OptionDropEncryption, "want true or false")
	}

	limits, options, err := splitLimits(options)
	if err != nil {
		return nil, err
	}

	began := o.h.Now()
	if last := o.lastFailure(mount); last.err != nil && began.Sub(last.at).Abs() < time.Second {
		return nil, last.err
	}

	counters := o.counters.of(mount)
	s, err := o.drivers.Open(ctx, o.h, uri, options)
	if err != nil {
		// Count the failure, or a store that is down when the process starts would raise no alert.
		counters.Count(ufs.OpStat, o.h.Now().Sub(began), dfs.Errorf(dfs.Unavailable, "", "", "%v", err))
		err = ufs.OutageError(err)
		o.noteFailure(mount, err)
		return nil, err
	}

	if o.security != nil && obeysAncestors(o.security, uri) {
		s = ufs.Enclosed(s)
	}

	s = wiring.WrapStore(o.h, s, counters, limits)
	if dropsEncryption {
		s = ufs.DropEncryption(s)
	}
	return s, nil
}

func (o *storeOpener) lastFailure(mount dfs.Path) openFailure {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.outages.Get(mount)
}

func (o *storeOpener) noteFailure(mount dfs.Path, err error) {
	if mount == "" || !dfs.IsKind(err, dfs.StoreUnavailable) {
		return
	}

	o.mu.Lock()
	defer o.mu.Unlock()
	o.outages.Put(mount, openFailure{err, o.h.Now()})
}

// OpenStore opens an under store as masters and workers do, for commands that run without a
// cluster. The caller must close it.
func OpenStore(ctx context.Context, h host.Host, uri string, options map[string]string) (ufs.Store, error) {
	return (&storeOpener{h: h}).openUnchecked(ctx, "", uri, options)
}

// splitLimits separates the rate limits in a mount's options from the driver's options, without
// modifying options. It returns InvalidArgument for an invalid limit.
func splitLimits(options map[string]string) (limits ufs.ThrottleOptions, others map[string]string, err error) {
	const op = "open under store"
	if text, set := options[ufs.OptionMaxRequests]; set {
		n, err := strconv.Atoi(text)
		if err != nil || n <= 0 {
			return limits, nil, dfs.Errorf(dfs.InvalidArgument, op, "",
				"%s=%s: want requests per second, such as 500", ufs.OptionMaxRequests, text)
		}
		limits.RequestsPerSecond = float64(n)
	}

	if text, set := options[ufs.OptionMaxRate]; set {
		size, err := config.ParseSize(text)
		if err != nil || size < dfs.PageSizeBytes {
			// At a lower rate, reading a single page could exceed the reader's timeout.
			return limits, nil, dfs.Errorf(dfs.InvalidArgument, op, "", "%s=%s: want bytes per second, at least 1MiB",
				ufs.OptionMaxRate, text)
		}
		limits.BytesPerSecond = float64(size)
	}

	others = maps.Clone(options)
	for _, name := range []string{
		ufs.OptionMaxRequests, ufs.OptionMaxRate, ufs.OptionOwner, ufs.OptionGroup, ufs.OptionFileMode,
		ufs.OptionDirMode, ufs.OptionServerAuth, ufs.OptionDropEncryption,
	} {
		delete(others, name)
	}
	return limits, others, nil
}
