package blockio

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
)

// Limits on reporting rereads to workers. A report also has at most maxReportedRanges blocks.
const (
	rereadReportDelay = 500 * time.Millisecond
	maxRereadBytes    = 32 << 30
)

// rereadReporter collects the files that a kernel has served from its memory. To their workers,
// such files would otherwise look as if they had been read once, like those of a scan.
type rereadReporter struct {
	mu            sync.Mutex
	files         []*dfs.FileStatus
	blocks, bytes int64
}

// NoteReread implements fuseclient.Client.NoteReread.
func (c *Client) NoteReread(s *dfs.FileStatus) (accepted bool) {
	if s.Length == 0 || s.Persist != dfs.Persisted || s.Unreadable || c.core.Config.ReadType == dfs.ReadNoCache {
		return false
	}

	r := &c.core.rereads
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.blocks+int64(s.Blocks()) > maxReportedRanges || r.bytes+s.Length > maxRereadBytes {
		return false
	}

	r.blocks += int64(s.Blocks())
	r.bytes += s.Length
	r.files = append(r.files, s)
	if len(r.files) == 1 {
		c.core.Host.Go("report-rereads", c.reportRereads)
	}
	return true
}

// reportRereads sends the collected files to their workers. They are hints, so it ignores errors.
func (c *Client) reportRereads() {
	if c.core.Host.Sleep(c.core.Context, rereadReportDelay) != nil {
		return
	}

	r := &c.core.rereads
	r.mu.Lock()
	files := r.files
	r.files = nil
	r.blocks, r.bytes = 0, 0
	r.mu.Unlock()

	ctx, cancel := c.core.Host.WithTimeout(c.core.Context, localReportTimeout)
	defer cancel()

	reports := map[string]*pb.ReportLocalReadsRequest{}
	for _, s := range files {
		t := newContent(c, s)
		for index := range s.Blocks() {
			workers, err := t.candidates(ctx, index)
			if err != nil {
				break
			}

			q := reports[workers[0].Address]
			if q == nil {
				q = &pb.ReportLocalReadsRequest{}
				reports[workers[0].Address] = q
			}

			offset := int64(index) * s.BlockSize
			length := min(s.BlockSize, s.Length-offset)
			q.Bytes += length
			q.Files = append(q.Files, &pb.LocalFileReads{
				File: t.fileRef(), FromKernel: true, Bytes: length,
				Ranges: []*pb.Range{{Offset: offset, Length: length}},
			})
		}
	}

	for _, address := range slices.Sorted(maps.Keys(reports)) {
		if stub, err := c.core.DataClient(address, ""); err == nil {
			_, _ = stub.ReportLocalReads(ctx, reports[address])
		}
	}
}
