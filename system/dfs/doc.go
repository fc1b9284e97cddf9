// Package dfs defines the file system's basic types: paths, IDs, file statuses, read and write
// types, and errors. It has no state and does no I/O.
//
// # Concepts
//
// An inode is a file or directory, identified by an ID that is never reused. A file's content is
// immutable: every rewrite creates a new FileVersion, so cached data never becomes stale. A version
// is divided into blocks (BlockID), which workers store and the master tracks. A block is divided
// into 1 MiB pages, the unit of caching.
//
// Enumeration values are stored on disk and sent between releases, so they are never renumbered.
// Unknown values are preserved.
//
// # Errors
//
// Errors are of type *Error. Match them by Kind, using IsKind or KindOf, and never by their text.
// Kinds are preserved across RPCs.
package dfs
