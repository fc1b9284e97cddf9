//go:build !linux

package mounter

import (
	"syscall"

	"github.com/forebay/forebay/system/dfs"
)

var errNotLinux = dfs.Errorf(dfs.UnsupportedFeature, "run the mounter", "", "it requires Linux")

func daemonAttributes() *syscall.SysProcAttr      { return nil }
func readMountsOf(string) (mountTable, error)     { return nil, errNotLinux }
func (*Mounter) ensureBound(string, Target) error { return errNotLinux }
func unmountAll(string, bool) error               { return errNotLinux }
func statfs(string) (Usage, error)                { return Usage{}, errNotLinux }
func (*store) checkUnsent() error                 { return errNotLinux }
