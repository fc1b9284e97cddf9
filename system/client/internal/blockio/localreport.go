package blockio

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
)

// Limits on reporting short-circuit reads to workers.
const (
	localReportDelay   = 100 * time.Millisecond // from a read to its report
	localReportTimeout = time.Second
	maxReportedRanges  = 1024 // per report
	maxPendingReports  = 32   // per worker; further reads only add to the last report's byte counts
)

// localReporter reports short-circuit reads to the workers, which cannot observe them. Workers use
// the reports for statistics, eviction, prefetching and access times. Only the last must not be
// lost, so the files of a report that fails go to the leader instead. A localReporter is safe for
// concurrent use.
type localReporter struct {
	conn       *session.Conn
	sending    *host.Mutex // held during flush
	records    *recordCache
	unreported func(*pb.FileRef)

	mu      sync.Mutex
	pending map[string][]*localReport // by the worker's address; nil if no flush is scheduled
}

// localReport holds unreported reads of one worker's files.
type localReport struct {
	request pb.ReportLocalReadsRequest
	files   map[dfs.FileVersion]*pb.LocalFileReads // indexes request.Files
	ranges  int
	spare   []fileReads
}

// fileReads is the memory of one file in a report. That of many files is allocated at once.
type fileReads struct {
	reads  pb.LocalFileReads
	file   pb.FileRef
	first  pb.Range
	ranges [1]*pb.Range
}

const fileReadsAtOnce = 32

// add records a read from the worker at address. It performs no I/O.
func (r *localReporter) add(address string, s *dfs.FileStatus, readType dfs.ReadType, offset, length int64) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.pending == nil {
		r.pending = map[string][]*localReport{}
		r.conn.Host.Go("report-local-reads", func() {
			if r.conn.Host.Sleep(r.conn.Context, localReportDelay) == nil {
				r.flush()
			}
		})
	}

	reports := r.pending[address]
	if n := len(reports); n == 0 || (n < maxPendingReports && !reports[n-1].canList(s)) {
		reports = append(reports, &localReport{files: map[dfs.FileVersion]*pb.LocalFileReads{}})
		r.pending[address] = reports
	}
	if !reports[len(reports)-1].add(s, readType, offset, length) {
		r.unreported(RefOf(s))
	}
}

// canList reports whether r lists the file s or has space for it. A worker learns only from reports
// that a packed file is in use, so files matter more than further ranges.
func (r *localReport) canList(s *dfs.FileStatus) bool {
	return r.ranges < maxReportedRanges || r.files[s.File()] != nil
}

// add counts a read, and reports whether r lists its file.
func (r *localReport) add(s *dfs.FileStatus, readType dfs.ReadType, offset, length int64) bool {
	r.request.Bytes += length
	f := r.files[s.File()]
	full := r.ranges == maxReportedRanges
	if f == nil || f.ReadType != pb.ReadType(readType) {
		if !full {
			r.addFile(s, readType, offset, length)
		}
		return !full
	}

	f.Bytes += length
	if last := f.Ranges[len(f.Ranges)-1]; last.Offset+last.Length == offset {
		last.Length += length
	} else if !full {
		f.Ranges = append(f.Ranges, &pb.Range{Offset: offset, Length: length})
		r.ranges++
	}
	return true
}

func (r *localReport) addFile(s *dfs.FileStatus, readType dfs.ReadType, offset, length int64) {
	if len(r.spare) == 0 {
		r.spare = make([]fileReads, min(r.ranges+1, fileReadsAtOnce))
	}
	f := &r.spare[0]
	r.spare = r.spare[1:]

	fillRef(&f.file, s)
	f.first.Offset, f.first.Length = offset, length
	f.ranges[0] = &f.first
	f.reads.File, f.reads.Ranges = &f.file, f.ranges[:]
	f.reads.ReadType = pb.ReadType(readType)
	f.reads.Bytes = length

	r.files[s.File()] = &f.reads
	r.request.Files = append(r.request.Files, &f.reads)
	r.ranges++
}

// flush waits for a flush that is in progress, and then sends the pending reports. It drops
// those that it has not sent within localReportTimeout.
func (r *localReporter) flush() {
	ctx, cancel := r.conn.Host.WithTimeout(r.conn.Context, localReportTimeout)
	defer cancel()

	// After a timeout, still clear pending, so that the next read schedules a flush.
	if r.sending.Lock(ctx) == nil {
		defer r.sending.Unlock()
	}

	r.mu.Lock()
	pending := r.pending
	r.pending = nil
	r.mu.Unlock()

	for _, address := range slices.Sorted(maps.Keys(pending)) {
		for _, report := range pending[address] {
			if r.send(ctx, address, &report.request) == nil {
				continue
			}
			for _, f := range report.request.Files {
				r.unreported(f.File)
			}
		}
	}
}

func (r *localReporter) send(ctx context.Context, address string, q *pb.ReportLocalReadsRequest) error {
	stub, err := r.conn.DataClient(address, "")
	if err != nil {
		return err
	}

	response, err := stub.ReportLocalReads(ctx, q)
	r.forgetEvicted(q.Files, response.GetEvicted())
	return err
}

func (r *localReporter) forgetEvicted(files []*pb.LocalFileReads, evicted []uint32) {
	for _, i := range evicted {
		if i < uint32(len(files)) {
			r.records.remove(dfs.FileVersion{Inode: dfs.InodeID(files[i].File.Inode), Version: files[i].File.Version})
		}
	}
}

// noteLocalRead accounts for a successful short-circuit read from the worker at address.
func (c *Client) noteLocalRead(address string, s *dfs.FileStatus, readType dfs.ReadType, offset, length int64) {
	c.noteRead(s, readType, length, true, 0)
	c.core.localReads.add(address, s, readType, offset, length)
	c.core.Counters.BytesRead.Add(length)
	c.core.Counters.BytesFromCache.Add(length)
	c.core.Counters.BytesLocal.Add(length)
}

// FlushLocalReads reports the remaining short-circuit reads. Call it before closing the connection,
// so that the reads of short-lived programs are counted.
func (c *Client) FlushLocalReads() {
	if c.core.Counters.BytesLocal.Load() > 0 {
		c.core.localReads.flush()
	}
}
