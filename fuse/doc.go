// Package fuse mounts the Forebay namespace as a POSIX file system on Linux. It is an ordinary
// client of the cluster. docs/guide/fuse.md describes its semantics for users.
//
// # Profiles
//
// The [General] profile reads and writes with close-to-open consistency. Writes go to a local
// staging copy, which close(2) and fsync(2) upload as the file's next version. The [Dataset]
// profile is read-only and lets the kernel cache everything for a fixed time.
//
// # Read paths
//
// A byte reaches an application in one of four ways:
//
//  1. The kernel's page cache, which is kept across opens while the file's version is unchanged.
//  2. Passthrough: the kernel reads the cache file of a worker on this machine directly.
//  3. A READ request served from the local copy of a file that is being written.
//  4. A READ request served by the client, which uses a short-circuit read or streams from a
//     worker.
//
// The dataset profile uses only the first and the last.
//
// # Packages
//
// This package wires the following ones together. Except for supervisor they are under internal/,
// and each depends only on those listed after it.
//
//	general      requests of the general profile
//	dataset      requests of the dataset profile
//	metadata     lookups, attributes and listings, shared by both profiles
//	content      the state machine for the data of an open file
//	passthrough  backing files
//	merge        replays unflushed changes on another client's version
//	kernelcache  long kernel timeouts under cache leases, and their invalidation
//	supervisor   the parent process that keeps a mount alive across crashes
//	staging      the directory of local copies
//	handle       the table of open files and directories
//	inode        the table of nodes and their paths
//	identity     users, groups and ACL encoding
//	server       the kernel connection and its request loop
//	mountpoint   detects and unmounts stale mounts
//	recovery     the records from which a restarted daemon resumes
//
// Package csi, the Kubernetes driver, runs such mounts as child processes.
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
