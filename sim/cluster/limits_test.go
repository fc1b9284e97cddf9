package cluster

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
)

// TestLargeRequestsAreRefused checks that a request with a huge field fails with InvalidArgument,
// both if it would fit into a journal entry and if it would not.
func TestLargeRequestsAreRefused(t *testing.T) {
	b := newTestCluster(t, 1, Config{})
	root := []string{"/"}
	for _, size := range []int{1 << 20, 5 << 20} {
		huge := strings.Repeat("x", size)
		b.step("send", func(ctx context.Context) error {
			member, err := b.c.ClientOn(b.n, func(c *hostclient.Config) { c.Identity.Groups = []string{huge} })
			if err != nil {
				return err
			}

			a := admin.For(b.client)
			errs := map[string]error{}
			errs["owner"] = b.client.SetAttr(ctx, "/", client.Attributes{Owner: &huge})
			errs["mount"] = a.Mount(ctx, admin.Mount{Path: "/m", URI: "sim://" + huge})
			errs["identity"] = member.WriteFile(ctx, "/f", nil)
			_, errs["attributes"] = a.SubmitJob(ctx,
				&proto.JobSpec{Kind: job.SetAttributes, Paths: root, Attributes: &proto.SetAttribute{Path: huge}})
			_, errs["inventory"] = a.SubmitJob(ctx,
				&proto.JobSpec{Kind: job.Load, Paths: root, MetadataOnly: true, Inventory: huge})
			_, errs["job's owner"] = admin.For(member).SubmitJob(ctx, &proto.JobSpec{Kind: job.Load, Paths: root})
			_, errs["policy's owner"] = admin.For(member).PutPolicy(ctx,
				&proto.Policy{Name: "p", Pattern: "/", Pin: new(true)}, "")
			errs["report"] = job.CheckReport(&proto.ReportTaskRequest{Next: &proto.JobRange{After: huge}})

			for field, err := range errs {
				if !dfs.IsKind(err, dfs.InvalidArgument) {
					t.Errorf("%s of %d bytes: %.200s", field, size, fmt.Sprint(err))
				}
			}
			return nil
		})
	}
	b.write(0, 1)
}
