// Package ops implements the operations that a scenario's mix may name. Each acts as one user, and
// checks the responses that it gets.
package ops

import (
	"context"

	"github.com/forebay/forebay/sim/scenario/internal/snapshots"
	"github.com/forebay/forebay/sim/scenario/internal/tenants"
	"github.com/forebay/forebay/sim/scenario/internal/trees"
	"github.com/forebay/forebay/sim/scenario/internal/user"
)

// Operation performs one step of a client's workload. It must work on files whose expected state is
// known: the read-only shared files, the user's own files, or files that all users modify and an
// oracle tracks.
type Operation func(ctx context.Context, u *user.User) error

// ByName implements each of spec.OperationNames.
var ByName = map[string]Operation{
	"activity":           activity,
	"append":             appendRecord,
	"broadcast":          broadcast,
	"cache-advice":       cacheAdvice,
	"chmod":              chmod,
	"atomic-write":       atomicWrites,
	"await-store":        awaitStore,
	"external-overwrite": externalOverwrite,
	"commit-output":      commitOutput,
	"compose":            compose,
	"contended-create":   contendedCreate,
	"contended-rename":   contendedRename,
	"denied-access":      deniedAccess,
	"dirtimes":           directoryTimes,
	"drain":              drain,
	"epoch":              epoch,
	"external-change":    externalChange,
	"external-walk":      externalWalk,
	"external-create":    externalCreate,
	"external-symlink":   externalSymlink,
	"flush":              flush,
	"free":               free,
	"fuse-append":        onFUSE((*process).appendRecords),
	"fuse-conflict":      onFUSE((*process).conflict),
	"fuse-disk":          onFUSE((*process).breakStaging),
	"fuse-expire":        onFUSE((*process).expireLock),
	"fuse-follow":        onFUSE((*process).follow),
	"fuse-local":         onFUSE((*process).modifyLocal),
	"fuse-lock":          onFUSE((*process).incrementLocked),
	"fuse-patch":         onFUSE((*process).patch),
	"fuse-ranges":        onFUSE((*process).lockRanges),
	"fuse-read":          onFUSE((*process).readReplaced),
	"fuse-replace":       onFUSE((*process).replaceAny),
	"fuse-save":          onFUSE((*process).save),
	"fuse-stale":         onFUSE((*process).readStale),
	"fuse-tree":          onFUSE((*process).useTree),
	"fuse-unsent":        onFUSE((*process).leaveUnsent),
	"import":             importTree,
	"job":                submitJob,
	"list":               list,
	"load-metadata":      loadMetadata,
	"locate":             locate,
	"lock":               lock,
	"migrate":            migrate,
	"mirror":             mirror,
	"policy":             pinByPolicy,
	"mkdir":              mkdir,
	"mount":              mount,
	"movedir":            moveDir,
	"overwrite":          overwrite,
	"persist":            persist,
	"persist-status":     persistStatus,
	"pin":                pin,
	"quota":              quota,
	"read":               read,
	"read-in-order":      readInOrder,
	"read-ranges":        readRanges,
	"read-shuffled":      readShuffled,
	"record":             record,
	"register-read":      readRegister,
	"register-write":     writeRegister,
	"remove":             remove,
	"rename":             rename,
	"replace":            replace,
	"rmtree":             removeTree,
	"route":              readByRoute,
	"shared-names":       sharedNames,
	"scan":               scan,
	"compaction":         compaction,
	"share":              share,
	"snapshot":           snapshots.Run,
	"stat":               stat,
	"symlinks":           symlinks,
	"tenants":            tenants.Run,
	"token":              useToken,
	"tree":               trees.Run,
	"pipeline":           pipeline,
	"overlapping-writes": overlappingWrites,
	"read-changing":      readChanging,
	"pin-cached":         pinCached,
	"external-rival":     persistAfterRival,
	"abort-write":        abortWrite,
	"walk":               walk,
	"write":              write,
	"write-large":        writeLarge,
	"xattr":              xattr,
}
