// Package cgroup limits the CPU and the memory of processes, with either version of cgroups.
package cgroup

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

const root = "/sys/fs/cgroup"

// quotaPeriod is the period of a CPU limit. It is short, so that a process behaves as on a slow
// core and not as if it were paused.
const quotaPeriod = 10 * time.Millisecond

// ErrUnavailable means that this process cannot create a cgroup.
var ErrUnavailable = errors.New("limiting the CPU or memory of a process needs root and cgroups")

// setting is a file of a cgroup and its content.
type setting struct {
	file  string
	value any
}

// LimitCPU moves a process into a new cgroup that may use the given share of one core. The caller
// must remove the returned directory after the process has exited.
func LimitCPU(pid int, cores float64) (dir string, err error) {
	period := quotaPeriod.Microseconds()
	quota := int64(cores * float64(period))
	if _, err := os.Stat(root + "/cpu/cpu.cfs_quota_us"); err == nil { // cgroup v1
		return create(root+"/cpu", pid, setting{"cpu.cfs_period_us", period}, setting{"cpu.cfs_quota_us", quota})
	}
	return create(root, pid, setting{"cpu.max", fmt.Sprint(quota, " ", period)})
}

// LimitMemory limits the memory of this process and of its future children, including the page
// cache that they fill. The caller must call restore after those children have exited.
func LimitMemory(bytes int64) (restore func() error, err error) {
	own, v1, err := memoryGroup()
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrUnavailable, err)
	}

	// In version 2, a cgroup that has processes cannot have limited children.
	parent, limit := root, setting{"memory.max", bytes}
	if v1 {
		parent, limit = own, setting{"memory.limit_in_bytes", bytes}
	}

	dir, err := create(parent, os.Getpid(), limit)
	if err != nil {
		return nil, err
	}
	return func() error { return errors.Join(write(own, setting{"cgroup.procs", os.Getpid()}), os.Remove(dir)) }, nil
}

// memoryGroup returns the directory of this process's memory cgroup, and whether it has version 1.
func memoryGroup() (dir string, v1 bool, err error) {
	text, err := os.ReadFile("/proc/self/cgroup")
	for line := range strings.Lines(string(text)) {
		line = strings.TrimSpace(line)
		if _, path, ok := strings.Cut(line, ":memory:"); ok {
			return filepath.Join(root, "memory", path), true, nil
		}
		if path, ok := strings.CutPrefix(line, "0::"); ok {
			dir = filepath.Join(root, path)
		}
	}
	return dir, false, err
}

// create makes a cgroup in parent, and moves a process into it.
func create(parent string, pid int, settings ...setting) (dir string, err error) {
	dir = filepath.Join(parent, "forebay-lab-"+strconv.Itoa(pid))
	if err := os.Mkdir(dir, 0o755); err != nil {
		return "", fmt.Errorf("%w: %w", ErrUnavailable, err)
	}

	for _, s := range append(settings, setting{"cgroup.procs", pid}) {
		if err := write(dir, s); err != nil {
			return "", errors.Join(fmt.Errorf("%w: %w", ErrUnavailable, err), os.Remove(dir))
		}
	}
	return dir, nil
}

// write does not create the file, so it fails outside of a cgroup file system.
func write(dir string, s setting) error {
	f, err := os.OpenFile(filepath.Join(dir, s.file), os.O_WRONLY, 0)
	if err != nil {
		return err
	}

	_, err = fmt.Fprint(f, s.value)
	return errors.Join(err, f.Close())
}
