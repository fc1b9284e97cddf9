package dfs

import "time"

// CommitPermitLifetime is how long after issuing a permit a worker accepts it for starting the
// commit of a prepared write. See proto.CommitRequest.
const CommitPermitLifetime = 2 * time.Second
