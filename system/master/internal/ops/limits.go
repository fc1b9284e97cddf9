package ops

import (
	"cmp"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// checkFields limits the free-form fields of op that are stored, before a handler can change an
// under store. Paths, extended attributes, locks and records are limited where they are validated.
func checkFields(op *proto.Operation) error {
	switch kind := op.Kind.(type) {
	case *proto.Operation_SetAttribute:
		return cmp.Or(
			dfs.CheckSize("the owner's name", len(kind.SetAttribute.GetOwner()), dfs.MaxUserBytes),
			dfs.CheckSize("the group's name", len(kind.SetAttribute.GetGroup()), dfs.MaxUserBytes))
	case *proto.Operation_CompleteFile:
		return dfs.CheckSize("the prepared write", kind.CompleteFile.Prepared.SizeVT(), dfs.MaxPreparedWriteBytes)
	case *proto.Operation_AddSnapshot:
		return dfs.CheckSize("the dataset snapshot", op.SizeVT(), 8*dfs.MaxPathBytes)
	case *proto.Operation_PinSnapshot:
		return dfs.CheckSize("the pinned path", len(kind.PinSnapshot.Tree), dfs.MaxPathBytes)
	case *proto.Operation_SetTags:
		return dfs.CheckSize("the tags", op.SizeVT(), dfs.MaxPropertiesBytes)
	case *proto.Operation_Mount, *proto.Operation_ChangeMount:
		return dfs.CheckSize("the mount", op.SizeVT(), dfs.MaxMountBytes)
	}
	return nil
}
