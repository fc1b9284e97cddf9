package worker

import (
	"context"
	"strconv"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/metrics"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/ufs/transfer"
)

// RegisterMetrics adds the worker's metrics to reg. They are read at each scrape.
func (w *Worker) RegisterMetrics(reg *metrics.Registry) {
	served, store := &w.data.Counters, &w.store.Counters
	reg.Values("read_bytes_total", "Bytes that clients read, by source: cache (of any worker), store, "+
		"local (short-circuit reads) or passthrough (estimated as the size of the opened files).",
		[]string{"source"}, func(emit metrics.Emit) {
			emit(float64(served.CacheBytes.Load()), "cache")
			emit(float64(served.StoreBytes.Load()), "store")
			emit(float64(served.LocalBytes.Load()), "local")
			emit(float64(served.PassthroughBytes.Load()), "passthrough")
		})

	reg.Count("written_bytes_total", "Bytes that clients wrote.", served.WriteBytes.Load)
	reg.Count("fetched_bytes_total", "Bytes fetched from under stores, including prefetches and loads.",
		w.fetcher.Counters.BytesFetched.Load)
	reg.Count("peer_received_bytes_total", "Bytes fetched from other workers.", w.peers.Counters.ReceivedBytes.Load)
	reg.Count("peer_sent_bytes_total", "Bytes sent to other workers.", served.PeerBytes.Load)
	reg.Count("peer_requests_total", "Requests to other workers for data, or for a place in a broadcast.",
		w.peers.Counters.Requests.Load)
	reg.Count("peer_failures_total", "Those of the requests that were given up because the worker failed or was slow.",
		w.peers.Counters.Failures.Load)
	reg.Count("referrals_total", "Reads of hot blocks that were answered with a relay.", w.root.Referrals.Load)
	reg.Count("prefetched_bytes_total", "Bytes cached for plans and by the prefetching of directories.",
		store.PrefetchedBytes.Load)
	reg.Count("prefetch_wasted_bytes_total", "Prefetched bytes that left the cache without having been read.",
		store.WastedBytes.Load)
	reg.Values("prefetch_unread_bytes", "Prefetched bytes that are cached and have not been read yet.", nil,
		func(emit metrics.Emit) { emit(float64(store.UnreadBytes.Load())) })
	reg.Values("extra_bytes", "Space taken by extra copies of blocks that belong on other workers.", nil,
		func(emit metrics.Emit) { emit(float64(store.ExtraBytes.Load())) })
	reg.Count("stale_reads_total", "Reads that failed because the file had changed in its under store.",
		w.fetcher.Counters.StaleReads.Load)
	reg.Count("admitted_bytes_total", "Bytes of file data that entered the cache.", store.AdmittedBytes.Load)
	reg.Count("tier_written_bytes_total", "Bytes written to the tiers, including moves and compaction.",
		store.WrittenBytes.Load)
	reg.Count("evicted_blocks_total", "Blocks evicted from the cache.", store.EvictedBlocks.Load)
	reg.Count("evicted_bytes_total", "Bytes evicted from the cache.", store.EvictedBytes.Load)
	reg.Count("demoted_blocks_total", "Blocks moved to a slower tier.", store.DemotedBlocks.Load)
	reg.Count("promoted_blocks_total", "Blocks moved to the fastest tier.", store.PromotedBlocks.Load)
	reg.Count("uncached_pages_total", "Fetched pages that could not be cached.", store.FillsRefused.Load)
	reg.Count("scrubbed_pages_total", "Pages whose checksums were verified in the background.",
		store.ScrubbedPages.Load)
	reg.Count("corrupt_pages_total", "Cached pages that failed their checksums.", store.BadPages.Load)
	reg.Count("lost_pages_total", "Corrupt pages that had not been persisted.", store.LostPages.Load)

	w.registerTransferMetrics(reg)
	w.registerShareMetrics(reg)
	w.registerHandoverMetrics(reg)

	gate := w.data.Gate
	reg.Value("admission_waiting", "Requests that wait for admission.",
		func() float64 { return float64(gate.Stats().Waiting) })
	reg.Value("admission_delay_seconds", "Time for which the oldest of those requests has waited.",
		func() float64 { return gate.Stats().Delay.Seconds() })
	reg.Count("admission_refused_total", "Requests refused because of overload.",
		func() int64 { return gate.Stats().Refused })

	perTier := func(name, help string, read func(*proto.TierInfo) int64) {
		// Two tiers may have the same medium, so the label "tier" is the position.
		reg.Values(name, help, []string{"tier", "medium"}, func(emit metrics.Emit) {
			for i, t := range w.store.Tiers() {
				emit(float64(read(t)), strconv.Itoa(i), t.Name)
			}
		})
	}

	perTier("tier_capacity_bytes", "Capacity of the tier. Tier 0 is the fastest.", (*proto.TierInfo).GetCapacityBytes)
	perTier("tier_used_bytes", "Bytes in use on the tier.", (*proto.TierInfo).GetUsedBytes)

	reg.Values("tier_unevictable_bytes", "Bytes of pinned and unpersisted files on the tier.",
		[]string{"tier", "medium"}, func(emit metrics.Emit) {
			bytes := w.store.UnevictableBytes()
			for i, t := range w.store.Tiers() {
				emit(float64(bytes[i]), strconv.Itoa(i), t.Name)
			}
		})

	perTier("tier_failed", "1 if the tier has failed or is read-only, otherwise 0.", func(t *proto.TierInfo) int64 {
		if t.Failed {
			return 1
		}
		return 0
	})
}

func (w *Worker) registerTransferMetrics(reg *metrics.Registry) {
	perDirection := func(name, help string, read func(transfer.Stats) int) {
		reg.Values(name, help, []string{"direction"}, func(emit metrics.Emit) {
			down, up := w.mounts.transfers()
			emit(float64(read(down)), "down")
			emit(float64(read(up)), "up")
		})
	}

	perDirection("store_streams", "Requests that are moving data from or to under stores.",
		func(s transfer.Stats) int { return s.Streams })
	perDirection("store_stream_limit", "The number of streams that the worker has found to fill the links.",
		func(s transfer.Stats) int { return s.Width })
	perDirection("store_transfers_waiting", "Prefetches and parts that wait for a stream.",
		func(s transfer.Stats) int { return s.Waiting })
}

// registerShareMetrics labels each cache share with its ID. Metrics are served without
// authentication, so they must not contain paths.
func (w *Worker) registerShareMetrics(reg *metrics.Registry) {
	type usage = proto.ShareUsage
	perShare := func(name, help string, read func(*usage) int64) {
		reg.Values(name, help, []string{"share"}, func(emit metrics.Emit) {
			shares, _ := w.store.Shares()
			for _, u := range shares {
				emit(float64(read(u)), strconv.FormatUint(u.Id, 10))
			}
		})
	}

	perShare("share_used_bytes", "Cached bytes of a cache share, by the ID that 'forebay fs share ls' shows. "+
		"0 is the data outside all shares.", (*usage).GetUsedBytes)
	perShare("share_guaranteed_bytes", "Bytes that the share is guaranteed.", (*usage).GetGuaranteedBytes)
	perShare("share_max_bytes", "Bytes that the share may use, or 0 for no limit.", (*usage).GetMaxBytes)
	perShare("share_pinned_bytes", "Cached bytes of the share's pinned, persisted files.", (*usage).GetPinnedBytes)
	perShare("share_unpersisted_bytes", "Bytes of the share's unpersisted files.", (*usage).GetUnpersistedBytes)
	perShare("share_hit_bytes_total", "Bytes of the share that clients read from the cache.", (*usage).GetHitBytes)
	perShare("share_miss_bytes_total", "Bytes of the share that clients read after a miss.", (*usage).GetMissBytes)
}

// GetDiagnostics implements proto.DataServer.
func (s dataService) GetDiagnostics(_ context.Context, q *proto.GetDiagnosticsRequest) (*proto.Diagnostics, error) {
	if s.w.c.Diagnostics == nil {
		return nil, rpc.ToStatus(dfs.Errorf(dfs.UnsupportedFeature, "get diagnostics", "", "this worker keeps none"))
	}
	return s.w.c.Diagnostics(q), nil
}

func (w *Worker) registerHandoverMetrics(reg *metrics.Registry) {
	c := &w.sender.Counters
	reg.Count("handover_moved_blocks_total", "Cached blocks handed over to the workers that now serve them.",
		c.Moved.Load)
	reg.Count("handover_skipped_blocks_total", "Blocks not handed over, because the other worker was full or failed.",
		c.Skipped.Load)
	reg.Value("handover_remaining_blocks", "Blocks that the running handover has yet to examine or move.",
		func() float64 { return float64(max(c.Remaining.Load(), 0)) })
}
