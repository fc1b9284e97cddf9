package jobclient

import (
	"context"
	"time"

	"github.com/forebay/forebay/system/client/internal/session"
	pb "github.com/forebay/forebay/system/proto"
)

// LeaseTask waits up to wait for a task to execute. The response has no task if none became
// available.
func (c *Client) LeaseTask(ctx context.Context, executor string, wait time.Duration) (*pb.LeaseTaskResponse, error) {
	return session.CallJobs(ctx, c.view.Conn, "lease task", wait+session.JobCallTimeout, func(
		ctx context.Context, jobs pb.JobsClient,
	) (*pb.LeaseTaskResponse, error) {
		return jobs.Lease(ctx, &pb.LeaseTaskRequest{Executor: executor, WaitNs: int64(wait)})
	})
}

// ReportTask renews or ends the lease of a task. It is idempotent.
func (c *Client) ReportTask(ctx context.Context, report *pb.ReportTaskRequest) (*pb.ReportTaskResponse, error) {
	return session.CallJobs(ctx, c.view.Conn, "report task", session.JobCallTimeout, func(
		ctx context.Context, jobs pb.JobsClient,
	) (*pb.ReportTaskResponse, error) {
		return jobs.Report(ctx, report)
	})
}
