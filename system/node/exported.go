package node

import (
	"slices"
	"strings"

	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/ufs"
)

// packagedStore is the root store of the packages, whose state directory is private. It is always
// exported, because an upgrade keeps the configuration file, and a variable in the systemd unit
// would override that file's list.
const packagedStore = "/var/lib/forebay/under"

// obeysAncestors reports whether the directories above the store at uri limit who may enter it.
// They do not in a private cluster, where only the option allow_other of its FUSE mount admits
// other users.
func obeysAncestors(c *config.Security, uri string) bool {
	location := ufs.Location(uri, nil) + "/"
	all := append([]string{packagedStore}, c.Exported...)
	return !c.Private && !slices.ContainsFunc(all, func(exported string) bool {
		return strings.HasPrefix(location, strings.TrimSuffix(ufs.Location(exported, nil), "/")+"/")
	})
}
