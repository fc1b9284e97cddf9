// Package rpc holds the gRPC plumbing that clients, masters and workers share: error and type
// conversions, a zero-copy codec for data pages, a connection pool, leader discovery, and the
// batching of metadata operations.
//
// # Errors
//
// A dfs.Error travels as the detail of a gRPC status, or inside a result. Callers match its kind;
// the gRPC code is only for humans and proxies. FromStatus also assigns kinds to gRPC's own errors.
//
// # Pages
//
// proto.ReadResponse and proto.WriteRequest can use the codec named CodecName, which a client
// selects with the PageCodec call option. It is wire compatible with protobuf. Buffers are owned as
// follows:
//
//   - To send, wrap the message and its PageBuffer in a ReadPage or WritePage and call SendMsg. The
//     codec takes its own reference. The sender may free its reference once SendMsg returns, but
//     must not modify the bytes.
//   - To receive, call RecvMsg with a ReadPage or WritePage, and free it when done with Data.
//   - Plain messages also work. The data of a sent message must never be modified, and that of a
//     received one is garbage collected.
//
// # Batched metadata calls
//
// A Coalescer packs the operations of concurrent callers into batches on one stream to one master.
// ServeStream is its counterpart in the server.
//
// Do acquires a queue slot, joins the batch that its Caller is forming, and blocks until the batch
// finishes. A sender goroutine opens the stream on demand and sends batches. A receiver goroutine
// finishes them as responses arrive. A send failure or an unresponsive server cancels the stream,
// so the receiver is the only place where in-flight batches fail. linger.go delays mutations
// briefly so that they share a commit, and unary.go avoids the stream for mostly idle clients.
//
// # Overload
//
// A stream has few batches in flight, so a slow master slows its sender down. Unary calls get the
// same effect from a window that follows the master's queueing delay (pacer.go). All retries use
// Backoff.
package rpc
