package session

import (
	"time"

	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
)

// Attributes has the fields of client.Attributes.
type Attributes struct {
	Recursive      bool
	Mode           *uint32
	Owner          *string
	Group          *string
	ModTime        *time.Time
	Pinned         *bool
	ReplicationMin *int32
	ReplicationMax *int32
	Only           dfs.InodeID
}

// Message returns the changes as a request without a path.
func (a Attributes) Message() *pb.SetAttribute {
	set := &pb.SetAttribute{
		Recursive: a.Recursive, Mode: a.Mode, Owner: a.Owner, Group: a.Group, Pinned: a.Pinned,
		ReplicationMin: a.ReplicationMin, ReplicationMax: a.ReplicationMax, IfInode: uint64(a.Only),
	}
	if a.ModTime != nil {
		set.ModTime = new(dfs.UnixNanos(*a.ModTime))
	}
	return set
}
