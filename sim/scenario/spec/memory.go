package spec

// The live memory that each part of a simulation needs, in bytes. The values are estimates, which
// can be compared with the metric peak_mb of the studies in results/.
const (
	baseBytes       = 96 << 20
	workerBytes     = 128 << 10
	clientBytes     = 48 << 10
	connectionBytes = 4 << 10
	fileBytes       = 2 << 10 // the metadata of a cached file, on the masters and the worker
	manifestBytes   = 200     // of one file, in each client of a dataset snapshot
	// collectorFactor leaves the garbage collector enough space to work efficiently.
	collectorFactor = 1.5
)

// EstimateMemory returns roughly how many bytes of memory a run of a valid scenario needs. Cached
// and written data counts in full, because simulated disks are in memory.
func (s *Scenario) EstimateMemory() int64 {
	var operations, files, readBytes, writtenBytes float64
	if s.Workload != nil {
		w, _ := s.generatorSize()
		files = float64(w.files)
		readBytes = float64(w.bytes)
		writtenBytes = float64(w.writtenBytes)
		operations = max(10*files, float64(w.trace.Operations))
	} else {
		var writes float64
		for _, g := range s.ClientGroups() {
			count := float64(g.Clients) * g.Rate * max(s.Duration-g.From-s.RampUp/2, 0).Seconds()
			operations += count
			writes += count * (g.share("write") + g.share("replace"))
			writtenBytes += count * g.share("write-large") * float64(s.LargeSizeLimit()) / 2
		}

		files = float64(s.Files)
		if len(s.Jobs)+len(s.Policies) == 0 {
			files = min(files, 10*operations) // Prefetching can cache more files than clients read.
		}

		readBytes = files*float64(s.FileSize) + float64(s.Tables.Count)*float64(s.Tables.Size)
		files, writtenBytes = files+writes, writtenBytes+writes*float64(s.FileSize)
	}

	c, _ := s.Settings()
	workers, clients := float64(s.Workers), float64(s.Clients)
	copies := float64(c.Client.Replication.Durable)
	for _, p := range s.Policies {
		copies = max(copies, float64(p.Replicas))
	}

	cached := min(copies*(readBytes+writtenBytes), workers*float64(cacheBytes(c)))
	buffers := min(8*readBytes, float64(c.Client.ReadBuffers)) // for data in flight
	live := baseBytes + buffers +
		workers*workerBytes + clients*clientBytes + min(operations, workers*clients)*connectionBytes +
		copies*files*fileBytes + cached + writtenBytes
	if s.DatasetSnapshot {
		live += clients * files * manifestBytes
	}
	return int64(min(collectorFactor*live, 1<<62))
}
