package dfs

import "time"

// CommitTicketLifetime is how long after issuing a ticket a worker accepts it for starting the
// commit of a prepared write. See proto.CommitRequest.
const CommitTicketLifetime = 2 * time.Second
