// Package client is the Go API of the Forebay file system. Its design follows packages os and
// io/fs:
//
//	c, err := client.Dial(ctx, []string{"127.0.0.1:19998"})
//	if err != nil {
//		log.Fatal(err)
//	}
//	defer c.Close()
//	data, err := c.ReadFile(ctx, "/datasets/README")
//
// Names are absolute, slash-separated paths. A [Client] is safe for concurrent use and should be
// shared, because it batches the requests of concurrent callers.
//
// # Consistency
//
// Metadata operations are linearizable by default. A file's content is immutable: a [Writer]
// creates a new version that becomes visible at Close, and a [File] reads only one version. All
// data is verified by checksums.
//
// # Errors
//
// Errors are of type [*dfs.Error]. Test them with [errors.Is] and [fs.ErrNotExist], [fs.ErrExist],
// [fs.ErrPermission] or [fs.ErrInvalid], or with [dfs.IsKind] for kinds such as Stale and NotEmpty.
//
// The client retries through failures of masters and workers until the context ends, or for
// Config.Timeout if the context has no deadline. A retried mutation takes effect at most once. If a
// mutation fails with DeadlineExceeded, Canceled, SessionExpired or Unknown, its outcome may be
// unknown, and the error message then says so.
//
// # Related packages
//
// Package admin manages under-store mounts, jobs and workers, and package filelock provides file
// locks. Packages fuseclient and jobclient serve the FUSE mount and the job executor.
package client
