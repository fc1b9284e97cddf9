package user

import (
	"context"

	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/proto"
)

// Recommission cancels the decommissioning of every worker, including any that an interrupted drain
// operation left in that state.
func Recommission(ctx context.Context, c *client.Client) error {
	decommissioning, err := admin.For(c).Decommission(ctx)
	for i := 0; err == nil && i < len(decommissioning); i++ {
		_, err = admin.For(c).Recommission(ctx, decommissioning[i].Id)
	}
	return err
}

// TotalsOf converts a directory's usage for the oracles.
func TotalsOf(u *proto.Usage) oracle.Totals {
	return oracle.Totals{Files: u.Files, Directories: u.Directories, Bytes: u.Bytes}
}
