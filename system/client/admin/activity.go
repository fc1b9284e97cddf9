package admin

import (
	"context"
	"time"

	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
)

// Activity is the recent throughput of a cluster, as its workers' heartbeats report it.
type Activity struct {
	Now Rates `json:"now"`
	// History has an entry for every five seconds, oldest first. It covers up to 15 minutes, and
	// begins when the current leader was elected.
	History  []Rates          `json:"history"`
	Workers  []WorkerActivity `json:"workers"`  // the live ones
	HotFiles []HotFile        `json:"hotFiles"` // by descending rate
}

// Rates are averages over an interval that ended at Time.
type Rates struct {
	Time time.Time `json:"time"`
	// CacheBytesPerSecond includes short-circuit reads, and an estimate of passthrough reads.
	CacheBytesPerSecond float64 `json:"cacheBytesPerSecond"`
	StoreBytesPerSecond float64 `json:"storeBytesPerSecond"` // read by clients after a miss
	WriteBytesPerSecond float64 `json:"writeBytesPerSecond"`
	OperationsPerSecond float64 `json:"operationsPerSecond"` // metadata operations at the leader
}

// WorkerActivity holds the current rates of one worker.
type WorkerActivity struct {
	ID      string `json:"id"`
	Address string `json:"address"`
	Rates   Rates  `json:"rates"`
}

// HotFile is one of the files that are being read most.
type HotFile struct {
	Path           string  `json:"path"` // or "inode N", if the file is in no under store
	BytesPerSecond float64 `json:"bytesPerSecond"`
}

// Activity returns the leader's record of the cluster's throughput. The caller must have the admin
// or gateway role.
func (m *Masters) Activity(ctx context.Context) (*Activity, error) {
	reply, err := callLeader(ctx, m, "get activity", func(ctx context.Context, conn host.Conn) (*pb.Activity, error) {
		return pb.NewAdminClient(conn).GetActivity(ctx, &pb.GetActivityRequest{})
	})
	if err != nil {
		return nil, err
	}

	a := &Activity{Now: ratesFrom(reply.Now), History: []Rates{}, Workers: []WorkerActivity{}, HotFiles: []HotFile{}}
	for _, r := range reply.History {
		a.History = append(a.History, ratesFrom(r))
	}

	for _, w := range reply.Workers {
		a.Workers = append(a.Workers, WorkerActivity{w.Id, w.Address, ratesFrom(w.Rates)})
	}

	for _, f := range reply.Files {
		a.HotFiles = append(a.HotFiles, HotFile{f.Path, f.BytesPerSecond})
	}
	return a, nil
}

func ratesFrom(r *pb.Rates) Rates {
	return Rates{
		time.Unix(0, r.GetTime()).UTC(), r.GetCacheBytes(), r.GetStoreBytes(), r.GetWriteBytes(), r.GetOperations(),
	}
}
