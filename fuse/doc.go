// Package fuse is the POSIX door: it mounts the namespace as a file system of the operating system.
//
// It is a client like every other one: all it knows of the cluster comes from system/client. The kernel's requests arrive through
// go-fuse's RawFileSystem. None waits for the answer to another; requests.go says who takes them.
//
// # Names and nodes
//
// The kernel speaks of nodes, the cluster of paths. A tree keeps what the kernel holds: each node knows its parent and name, so
// that a renamed directory takes everything below it along. A node that was removed or replaced while programs had it open has
// no path any more, and goes on with what it holds.
//
// # Content
//
// Readers of a file get the version that was there when somebody last opened it, from workers. The first write makes a copy of
// the file in the staging folder; every handle of this mount then reads and writes that copy, and close and fsync send it to the
// cluster as the file's next version. So a file can be written anywhere, appended to, cut and mapped; other mounts see what was
// written once it was closed (close-to-open). What could not be sent when its last handle was closed stays in the staging folder,
// and the log says where.
//
// A flush replaces only the version that the copy was made from. If another client has written the
// file since, the flush merges its changes into the current version, or fails with ESTALE and keeps
// the copy (flush.go, changes.go). It never creates a file, so it cannot bring a removed one back.
//
// # Hard links
//
// All names of a file that the kernel has been told of are one node; see links.go. It goes by the name that the cluster has confirmed last. When that one is gone, the next is
// tried before anybody hears of it, and a file that is written goes to whichever is left.
//
// # Who sends what was written
//
// Each close of a program that could write, and fsync. The kernel tells of the end of a handle much later than close(2) returns, and others may have opened the file by then and
// cut it. So the end of a handle sends nothing while somebody else may write: an empty file that nobody has closed would be seen elsewhere.
//
// # Files that the kernel reads by itself
//
// It does so with large files of workers on this machine, and with small ones once it is short of memory (small.go). passthrough.go has the rules, and takeover.go
// what happens when somebody writes to one.
//
// # Data sets
//
// With the profile Dataset the kernel opens files without asking, and this package hears of reads alone (dataset.go). Close-to-open holds within
// Options.MetadataTTL there: a name leads to the version that it led to when the kernel last asked. Small files are read ahead of programs (push.go).
//
// # What the mount adds
//
// The cluster knows less of a file than POSIX asks for. Times of access, and of changes to a file's names, are kept here while the kernel
// knows the node (times). Pipes, sockets and devices are names with a description, and work within a machine. A file that is opened without a
// name is a copy in the staging folder until link(2) gives it one. The kernel checks all permissions, from modes and owners. The
// cluster checks those for changes again, with all groups of the process; see users.go and dfs.Identity.Gateway.
//
// testdata/posix has what each call answers, held against the local disk by `make test-posix`. docs/posix.md lists what differs.
//
// # Crashes
//
// A Keeper, in another process, holds the kernel's connection and a ledger, into which nodes, handles and contents are written as they change (records.go).
// After a death the next process reads it (restore.go), takes the connection (resume.go), and gets the requests again that were not answered (resent.go).
//
// Without that a mount that dies takes with it what was written since the last close or fsync of each file, as a machine does whose disk has a
// cache. The copies stay in the staging folder as forebay-*.staged: nobody reads them again, and a person may remove them.
//
// # Locks of files
//
// flock(2) and fcntl(2) come to this package, and the client answers them; see locks.go. Who gets a lock that another mount had reads what was written
// under it.
//
// # Mutexes
//
// No lock is held while the kernel is told to forget a name or pages, since it may wait for a request that wants the
// same lock; to forget attributes waits for nobody. A tree's lock guards memory only. A content's lock is held while its
// bytes move, and a content never asks for another one's lock.
//
// # Names that others change
//
// The kernel remembers names and attributes for a second (for MetadataTTL with the profile dataset), or until a moment after
// the leader has told of a change (trust.go). What this package promises all the same is close-to-open: who opens a path gets the file that
// is there now, whole. It takes three things.
//
// A name that leads elsewhere by now is noticed at the opening, since the cluster's answer names another inode than the
// node has. The answer to the kernel is Stale, upon which it looks the name up anew and opens what it finds; the program
// never hears of it. Handles that were open before keep their file.
//
// A file that is longer by now is noticed because its version is another. The kernel is told to forget its length, up to
// which it would read, and its pages, which are of the version before.
//
// An answer that is older than what this mount did itself is the dangerous one: it would take a file's name from under
// its writer. The tree of nodes therefore counts its changes, and an answer carries the count at which it was asked for
// (tree, INV-3); a version that is older than the one that a file has is ignored (content, INV-4).
package fuse
