package security

import (
	"context"

	"google.golang.org/grpc/metadata"
)

// userHeader names the user for whom a gateway or job executor calls a worker. It grants nothing.
const userHeader = "forebay-user-bin"

// OnBehalfOf returns a context whose calls count toward the limits of the given user.
func OnBehalfOf(ctx context.Context, user string) context.Context {
	return metadata.AppendToOutgoingContext(ctx, userHeader, user)
}

// UserOf returns the user toward whose limits an RPC counts. It ignores OnBehalfOf unless the
// caller may impersonate users.
func UserOf(ctx context.Context) string {
	p := PrincipalOf(ctx)
	if named := metadata.ValueFromIncomingContext(ctx, userHeader); len(named) > 0 && p.MayImpersonate() {
		return named[0]
	}
	return p.Name
}
