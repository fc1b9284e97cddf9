package fuse

import (
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
)

// TestOptions checks the defaults, that Dataset implies a read-only mount, and that an unknown
// profile is rejected.
func TestOptions(t *testing.T) {
	o, err := Options{}.withDefaults()
	if err != nil || o.Profile != General || o.Root != dfs.Root || o.ReadOnly ||
		o.StagingBytes != DefaultStagingBytes || o.ttl != time.Second {
		t.Errorf("%+v: %v", o, err)
	}

	o, err = Options{Profile: Dataset, Root: "/train", StagingBytes: 5}.withDefaults()
	if err != nil || !o.ReadOnly || o.Root != "/train" || o.StagingBytes != 5 || o.ttl != time.Second {
		t.Errorf("%+v: %v", o, err)
	}

	k := o.kernelOptions()
	if !slices.Contains(k.Options, "ro") && (!k.DirectMount || k.DirectMountFlags&syscall.MS_RDONLY == 0) {
		t.Errorf("a dataset mount is writable: %+v", k)
	}

	if _, err := (Options{Profile: "fast"}).withDefaults(); !dfs.IsKind(err, dfs.InvalidArgument) {
		t.Errorf("unknown profile: %v", err)
	}
}
