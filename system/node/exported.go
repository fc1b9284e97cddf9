package node

import (
	"slices"
	"strings"

	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/ufs"
)

// obeysAncestors reports whether the directories above the store at uri limit who may enter it.
// They do not in a private cluster, where only the option allow_other of its FUSE mount admits
// other users.
func obeysAncestors(c *config.Security, uri string) bool {
	location := ufs.Location(uri, nil) + "/"
	return !c.Private && !slices.ContainsFunc(c.Exported, func(exported string) bool {
		return strings.HasPrefix(location, strings.TrimSuffix(ufs.Location(exported, nil), "/")+"/")
	})
}
