package ufs

import (
	"context"
	"maps"
	"slices"
	"strconv"

	"github.com/forebay/forebay/system/config"
)

// harmlessOptions cannot change where or how a store's credentials are sent. Any other option can,
// including one that is added to a driver later.
var harmlessOptions = []string{
	OptionMaxRequests, OptionMaxRate, OptionOwner, OptionGroup, OptionFileMode, OptionDirMode, OptionDropEncryption,
	OptionStoreID, OptionCommit,
	"part_size", "storage_class", "encryption", "encryption_scope", "kms_key", "requester_pays", "billing_project",
	"replication", "block_size",
}

// isCredential reports whether an option holds a secret, refers to one, or admits the servers' own.
func isCredential(name string) bool { return config.IsSecret(name) || name == OptionServerAuth }

// Credentials returns the sorted names of the options that give a store credentials.
func Credentials(options map[string]string) (names []string) {
	for _, name := range slices.Sorted(maps.Keys(options)) {
		given := options[name] != ""
		if name == OptionServerAuth {
			given, _ = strconv.ParseBool(options[name])
		}

		if given && isCredential(name) {
			names = append(names, name)
		}
	}
	return names
}

// Redirecting returns an option that differs between old and updated, and that may change where or
// how the credentials are sent. It returns "" if there is none.
func Redirecting(old, updated map[string]string) string {
	names := slices.AppendSeq(slices.Collect(maps.Keys(old)), maps.Keys(updated))
	slices.Sort(names)

	for _, name := range names {
		if old[name] != updated[name] && !isCredential(name) && !slices.Contains(harmlessOptions, name) {
			return name
		}
	}
	return ""
}

// HasModes reports whether options give modes to a store that has none.
func HasModes(options map[string]string) bool {
	return options[OptionFileMode] != "" || options[OptionDirMode] != ""
}

// IsPrivate reports whether a store without permissions of its own is closed to other users when it
// is mounted with options. It is if they have credentials and no modes.
func IsPrivate(options map[string]string) bool {
	return len(Credentials(options)) > 0 && !HasModes(options)
}

// Identity describes the credentials of a user who opens a store.
type Identity struct {
	// Name reveals no secret, and stays the same when temporary credentials are renewed.
	Name string
	// Fetch is set if the credentials come from another server or program. It obtains them, and
	// reports whether there are any. key is their ID if that can change while Name does not.
	Fetch func(context.Context) (key string, found bool, err error)
}

// Continuer is implemented by stores whose work in progress can move to other credentials.
type Continuer interface {
	// ContinueWith makes all further requests use the connection of next, which is the same store.
	ContinueWith(next Store)
}

// ContinueWith lets the uploads and renames in progress on old use the credentials of next, if the
// driver can. Both must have been opened with the same URI, and with options that do not redirect.
func ContinueWith(old, next Store) {
	if c, ok := As[Continuer](old); ok {
		c.ContinueWith(next)
	}
}
