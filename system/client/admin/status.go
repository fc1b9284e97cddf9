package admin

import (
	"context"
	"time"

	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
)

// MasterStatus is what one master reports about itself. The fields are those of Report.
type MasterStatus struct {
	Address string `json:"address"`
	// Error says why the master did not respond. If it is set, the following fields are zero.
	Error string `json:"error,omitempty"`

	Node            string    `json:"node"`
	Serving         bool      `json:"serving"`
	Version         string    `json:"version"`
	Started         time.Time `json:"started,omitzero"`
	CommitIndex     uint64    `json:"commitIndex"`
	AppliedIndex    uint64    `json:"appliedIndex"`
	JournalBytes    int64     `json:"journalBytes"`
	InodeStoreBytes int64     `json:"inodeStoreBytes"`
}

// Statuses queries all masters concurrently, and returns their statuses in the order of Addresses.
// A master that has not responded when ctx ends is reported with an error.
func (m *Masters) Statuses(ctx context.Context) []MasterStatus {
	statuses := make([]MasterStatus, len(m.addresses))
	for i, response := range m.reports(ctx, &pb.ReportRequest{}) {
		if response.err != nil {
			statuses[i] = MasterStatus{Address: response.address, Error: dfs.DetailOf(response.err)}
			continue
		}
		r := response.report
		statuses[i] = MasterStatus{
			Address: response.address, Node: r.Node, Serving: r.Serving, Version: r.Version,
			Started: time.Unix(0, r.Started).UTC(), CommitIndex: r.CommitIndex, AppliedIndex: r.AppliedIndex,
			JournalBytes: r.JournalBytes, InodeStoreBytes: r.StoreBytes,
		}
	}
	return statuses
}
