// Package content holds the data of files in the general profile. It decides which version a node
// shows to the kernel, and connects the parts that read, stage, flush and pass that version
// through:
//
//	version.Reader  the base: one immutable version in the cluster
//	staging.Copy    the local copy that the first write makes, with merge.Changes to the base
//	flush.Flusher   publishes the copy as the next version
//	backing         the local file that the kernel reads instead of sending READ requests
//
// All handles of a node share one [File], and the kernel's page cache. So applications on one mount
// see each other's writes at once. A node has a File only while it is open or in use (lifetime.go).
//
// # Invariants
//
// One version per node: the kernel's pages and length of a node belong to one version, plus the
// writes of this mount. Any other version gets a new node, unless the node is open and
//
//   - the version only appends to the node's;
//   - a handle both reads and writes, and the version has changed the file in place;
//   - the node is open only for writing, so that no descriptor can read it; or
//   - an application acquires a lock, and so asks for the current version.
//
// The first two do not apply if the version is shorter and a handle is read-only, or if it would
// move unflushed appends that a reader may have seen. New opens of a node that has shrunk get
// another node.
//
// If a writer has to move on to a version that its node may not show, the node becomes stale. Its
// reads then fail with ESTALE, while writes continue. See versions.go.
//
// Monotonic versions: a File never returns to an older version. Responses from the master can be
// reordered, and a copy made from an old version would undo later writes.
//
// Faithful backing file: a backing file has the same bytes as the node. See backing.go.
//
// # Locking
//
// File.changing is held by every operation that changes a file's content or version, also while it
// waits for the cluster. Reads and further opens do not need it, so a file stays readable during
// its upload. File.mu is never held while blocking. The fields that both guard are changed with
// both held, and read with either. Neither is held together with another File's, or while the
// kernel invalidates pages, which waits for requests that need them.
package content
