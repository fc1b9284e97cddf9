package dfs

import "fmt"

// ClusterID identifies a cluster. It is chosen at random when the cluster is bootstrapped and
// survives restores and recoveries. Inode IDs, versions, mount IDs and sessions have a meaning
// only within one cluster. Zero means that the cluster is not known yet.
type ClusterID uint64

// String returns the ID as 16 hexadecimal digits.
func (id ClusterID) String() string { return fmt.Sprintf("%016x", uint64(id)) }

// Cluster is the identity of a cluster.
type Cluster struct {
	ID ClusterID
	// Generation increases whenever the masters are restored from a backup or recovered from a
	// lost majority. Both discard history, so masters of an earlier generation must not serve.
	Generation uint64
}

// Known reports whether c identifies a cluster.
func (c Cluster) Known() bool { return c.ID != 0 }

// String returns "ID (generation N)".
func (c Cluster) String() string { return fmt.Sprintf("%v (generation %d)", c.ID, c.Generation) }
