package ops

import (
	"context"

	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/sim/scenario/internal/user"
	"github.com/forebay/forebay/sim/scenario/spec"
	"github.com/forebay/forebay/workloads"
)

// scan reads a table like a query on a columnar file: first the footer, then chunks of several
// columns.
func scan(ctx context.Context, u *user.User) error {
	t := u.Run.Spec.Tables
	if t.Count == 0 {
		return nil
	}

	p := spec.TablePath(u.Rand.IntN(t.Count))
	f, err := u.Client.Open(ctx, string(p))
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()

	size := int64(t.Size)
	c := oracle.Content{Name: p, Write: 0, Size: size}
	for offset, length := range workloads.Scan(u.Rand, size) {
		got, err := user.ReadAt(f, offset, length)
		if err != nil {
			return err
		}
		oracle.Contents{Log: u.Run.Violations}.CheckRead(u.ID, p, c, got, offset, length)
	}
	return nil
}
