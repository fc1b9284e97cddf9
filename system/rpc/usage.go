package rpc

import pb "github.com/forebay/forebay/system/proto"

// AddUsage adds the totals of another part of a tree to total.
func AddUsage(total, part *pb.Usage) {
	total.Files += part.Files
	total.Directories += part.Directories
	total.Bytes += part.Bytes
	total.Unloaded += part.Unloaded
	total.PolicySettings += part.PolicySettings
	total.Hidden += part.Hidden
	total.Oldest = min(total.Oldest, part.Oldest)
	total.Newest = max(total.Newest, part.Newest)
}
