package job

import (
	"cmp"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// Limits on the encoded sizes of what the scheduler stores, which include unknown fields. Together
// they keep every update within one journal entry. A request beyond them is refused.
const (
	maxAttributesBytes      = 2 * dfs.MaxPathBytes
	maxSpecBytes            = MaxPathBytes + (64 << 10)
	maxOwnerBytes           = 2 * dfs.MaxGroupsBytes
	maxPoliciesBytes        = 128 << 10
	maxDecommissioningBytes = 2 << 20
	maxPositionBytes        = 64 << 10 // where a job's next listing starts
	maxSnapshotCursorBytes  = 1 << 20  // replaces maxPositionBytes if there are no new tasks
	maxFoundBytes           = 2 * listingBytes
)

// checkSpecSize limits the fields of spec other than its paths, and its total size.
func checkSpecSize(spec *proto.JobSpec) error {
	return cmp.Or(
		dfs.CheckSize("the inventory's path", len(spec.Inventory), dfs.MaxPathBytes),
		dfs.CheckSize("the owner's name", len(spec.Attributes.GetOwner()), dfs.MaxUserBytes),
		dfs.CheckSize("the group's name", len(spec.Attributes.GetGroup()), dfs.MaxUserBytes),
		dfs.CheckSize("the change of attributes", spec.Attributes.SizeVT(), maxAttributesBytes),
		dfs.CheckSize("the job", spec.SizeVT(), maxSpecBytes))
}

// checkOwner limits the identity that is stored with a job or with the policies.
func checkOwner(owner *proto.Identity) error {
	return cmp.Or(rpc.IdentityFromProto(owner).Check(), dfs.CheckSize("the identity", owner.SizeVT(), maxOwnerBytes))
}

// CheckReport returns InvalidArgument if a report has more than a Listing can produce. Its messages
// need no limit, because the scheduler truncates them.
func CheckReport(r *proto.ReportTaskRequest) error {
	if len(r.Found) > openTasks {
		return dfs.Errorf(dfs.InvalidArgument, "report task", "", "%d new tasks, the limit is %d: list fewer at a time",
			len(r.Found), openTasks)
	}

	positionBytes := maxPositionBytes
	if len(r.Found) == 0 && r.Next.GetAfter() == "" {
		positionBytes = maxSnapshotCursorBytes
	}

	found := &proto.ReportTaskRequest{Found: r.Found}
	return cmp.Or(
		dfs.CheckSize("the list of new tasks", found.SizeVT(), maxFoundBytes),
		dfs.CheckSize("the listing's position", r.Next.SizeVT(), positionBytes),
		dfs.CheckSize("the dataset snapshot", r.Snapshot.SizeVT(), maxPositionBytes))
}
