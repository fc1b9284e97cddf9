package cmdline

import (
	"errors"
	"time"

	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
)

// SyncUsage is the help text of --sync.
const SyncUsage = "see changes in the under store within this `interval`: a duration, 0s for every access, " +
	"never, or auto, which checks every open and listing, except in bulk work such as an epoch"

// SyncFlag is a sync interval as a flag value.
type SyncFlag time.Duration

// String implements pflag.Value.
func (f *SyncFlag) String() string { return admin.SyncText(time.Duration(*f)) }

// Type implements pflag.Value.
func (f *SyncFlag) Type() string { return "interval" }

// Set implements pflag.Value.
func (f *SyncFlag) Set(text string) error {
	d, err := dfs.ParseSyncInterval(text)
	if err != nil {
		return errors.New(dfs.DetailOf(err))
	}
	*f = SyncFlag(d)
	return nil
}
