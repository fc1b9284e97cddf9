package inodestore

import (
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/host/disk"
)

type crossDeviceFS struct{ vfs.FS }

func (crossDeviceFS) Rename(string, string) error { return syscall.EXDEV }

func TestCheckpointMovesBetweenFileSystems(t *testing.T) {
	s := &pebbleStore{fs: fileSystem{crossDeviceFS{vfs.NewMem()}}}
	if err := disk.MakePrivateDir(s.fs.FS, "/journal/checkpoint"); err != nil {
		t.Fatal(err)
	}
	if err := s.fs.writeFile("/journal/checkpoint/table", []byte("inodes")); err != nil {
		t.Fatal(err)
	}

	if err := s.moveCheckpoint("/journal/checkpoint", "/metadata/000002"); err != nil {
		t.Fatal(err)
	}
	if got, err := s.fs.readFile("/metadata/000002/table"); string(got) != "inodes" {
		t.Errorf("the moved table has %q, %v", got, err)
	}
}
