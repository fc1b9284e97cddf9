package ops

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/internal/understore"
	"github.com/forebay/forebay/system/proto"
)

// The under store may take longer to list a directory than a client waits for an answer. The leader
// then sends an empty page in time, and goes on listing. The page's token has the time at which the
// call began, so that the next request accepts that listing: "/NANOSECONDS/START_AFTER".

// minListingTimeout keeps requests with short timeouts from piling up behind one listing.
const minListingTimeout = 5 * time.Second

var errStillListing = errors.New("the under store is still listing the directory")

// syncListing runs the sync of a listing with revalidate. It returns errStillListing once most of
// the request's time has passed.
func (x *Executor) syncListing(ctx context.Context, want *syncRequest, revalidate func(context.Context) error) error {
	now := x.Host.Now()
	limit := understore.OperationTimeout
	if deadline, ok := ctx.Deadline(); ok {
		limit = max(deadline.Sub(now)*2/3, minListingTimeout)
	}

	try := x.Stores.Await
	if want.optional && !want.awaitsStore {
		try = x.Stores.Try
	}

	err := try(ctx, want.mount, limit, revalidate)
	if dfs.IsKind(err, dfs.DeadlineExceeded) && ctx.Err() == nil && x.Host.Now().Sub(now) >= limit {
		return errStillListing
	}
	return err
}

// emptyPage answers op, whose call began at the given time and whose sync has not ended.
func emptyPage(op *proto.ListStatus, began, now time.Time) *proto.Result {
	if now.Sub(began) > understore.OperationTimeout {
		return errorResult(dfs.Errorf(dfs.UnderStore, "list", op.Path,
			"the under store has not listed it in %v: try 'forebay fs load --metadata-only'",
			understore.OperationTimeout))
	}

	return &proto.Result{
		Status:    &proto.FileStatus{Path: op.Path, Type: proto.FileType_FILE_TYPE_DIRECTORY},
		NextToken: "/" + strconv.FormatInt(began.UnixNano(), 10) + "/" + op.StartAfter,
	}
}

// resume makes a request with the token of an emptyPage the first page of a walk that began with
// its call, and returns that time. For any other request it returns now.
func resume(op *proto.ListStatus, now time.Time) (began time.Time) {
	token, isToken := strings.CutPrefix(op.StartAfter, "/")
	if !isToken {
		return now
	}

	text, after, _ := strings.Cut(token, "/")
	nanos, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		return now
	}

	began = time.Unix(0, nanos)
	op.StartAfter, op.FirstPage = after, true
	op.SyncOverride, op.SyncInterval = true, 0
	op.WalkNs = int64(max(now.Sub(began), 1))
	op.StreamId = 0 // The client would cache the page under the token.
	return began
}
