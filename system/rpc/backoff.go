package rpc

import (
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/flow"
)

// Backoff is the pause between attempts to reach a server. It need not stay short for a quick
// failover, because masters hold requests during an election. The Java and Python clients have the
// same values.
var Backoff = flow.Backoff{Base: 10 * time.Millisecond, Max: 3 * time.Second, Jitter: 0.5}

// maxRetryAfter caps the pause that a server can ask for.
const maxRetryAfter = 10 * time.Second

// RetryDelay returns the pause after the given attempt, counted from 1, has failed with err. It
// follows Backoff, unless the server has asked for longer.
func RetryDelay(h host.Host, attempt int, err error) time.Duration {
	delay := Backoff.Delay(h, attempt)
	if asked := min(dfs.RetryAfter(err), maxRetryAfter); asked > 0 {
		return max(delay, asked+time.Duration(h.Rand().Int64N(int64(asked))))
	}
	return delay
}

// TimeoutMargin is how much later than OperationBatch.timeout_ns a call's deadline must be for the
// master to enforce that timeout itself.
const TimeoutMargin = 2 * time.Second
