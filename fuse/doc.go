// Package fuse mounts the Forebay namespace as a POSIX file system on Linux. It is an ordinary
// client of the cluster. docs/guide/fuse.md describes its semantics for users, and
// docs/reference/fuse.md has the details.
//
// # Profiles
//
// The [General] profile reads and writes with close-to-open consistency. Writes go to a local
// staging copy, which close(2) and fsync(2) upload as the file's next version. The [Dataset]
// profile is read-only and lets the kernel open files without a request.
//
// In both profiles, a node shows one version of its file, and a replaced file gets a new node. See
// package content for the cases in which an open node moves to a newer version.
//
// # Read paths
//
// A byte reaches an application in one of four ways:
//
//  1. The kernel's page cache, which is kept across opens of a node.
//  2. Passthrough: for a read-only open, the kernel reads a local worker's cache file directly.
//  3. A READ request served from the local copy of a file that is being written.
//  4. A READ request served by the client, which uses a short-circuit read, shares a call with
//     other reads of small files, or streams from a worker.
//
// The dataset profile uses only the first and the last.
//
// # Packages
//
// This package wires the following ones together. Except for supervisor and control they are
// under internal/, and each depends only on those listed after it.
//
//	general      requests of the general profile
//	dataset      requests of the dataset profile
//	metadata     lookups, attributes and listings, shared by both profiles
//	interrupt    lets signals end the requests that can wait for a long time
//	passthrough  registers workers' cache files with the kernel as backing files
//	content      decides which version a node shows, and connects the next five packages
//	flush        publishes a staging copy as the file's next version
//	merge        replays unflushed changes on another client's version
//	version      reads one immutable version, and relates it to newer ones
//	locate       finds the current path of an open file
//	staging      the local copies of files that are being written, and their directory
//	sparse       the ranges that a staging copy does not store
//	kernelcache  long kernel timeouts under cache leases, and their invalidation
//	supervisor   the parent process that keeps a mount alive across crashes
//	control      how commands find a mount, and ask its daemon
//	handle       the table of open files and directories
//	inode        the table of nodes and their paths
//	identity     users, groups and ACL encoding
//	server       the kernel connection and its request loop
//	signals      the signals that are pending for an interrupted caller
//	mountpoint   detects and unmounts stale mounts
//	recovery     the records from which a restarted daemon resumes
//
// Package csi, the Kubernetes driver, runs such mounts as child processes. Package detached runs
// the same file systems without a kernel, for the simulator.
//
// # Permissions
//
// The kernel checks all permissions against the modes, owners and ACLs that it is given. The master
// checks changes again, as the calling user.
//
// # Tests
//
// The tests in this package run against an embedded cluster, and most need root and /dev/fuse.
// testdata/posix lists the expected result of each system call. `make test-posix` checks it against
// both a mount and the local disk.
package fuse
