package mounter

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// The kernel measures a process's OOM score in thousandths of the available memory.
const (
	daemonOOMPenalty = 100
	maxOOMAdjustment = 1000
)

// checkOOMKill applies Config.SingleProcessOOMKill. It must be called periodically, because the
// container runtime restores its own setting when it updates the container's resources.
func (m *Mounter) checkOOMKill() {
	if !m.cfg.SingleProcessOOMKill {
		return
	}

	if err := disableGroupOOMKill(); err != nil {
		m.oomWarning.Do(func() {
			m.cfg.Log.Warn("running out of memory would stop all volumes; set the kubelet's singleProcessOOMKill",
				"error", err)
		})
	}
}

// disableGroupOOMKill clears memory.oom.group in this process's cgroup. The kubelet sets it, so
// that the kernel kills all of a container's processes together with the one that it has chosen.
// cgroup v1 has no such setting.
func disableGroupOOMKill() error {
	groups, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return err
	}

	_, group, _ := strings.Cut("\n"+string(groups), "\n0::")
	file := filepath.Join("/sys/fs/cgroup", strings.TrimSpace(group), "memory.oom.group")
	value, err := os.ReadFile(file)
	switch {
	case errors.Is(err, os.ErrNotExist), string(value) == "0\n":
		return nil
	case err != nil:
		return err
	}
	return os.WriteFile(file, []byte("0"), 0)
}

// raiseOOMScore makes the kernel kill a new process and its future children before the mounter,
// even if the mounter uses somewhat more memory.
func raiseOOMScore(pid int) error {
	file := fmt.Sprintf("/proc/%d/oom_score_adj", pid)
	text, err := os.ReadFile(file)
	if err != nil {
		return err
	}

	inherited, err := strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil {
		return err
	}
	return os.WriteFile(file, fmt.Append(nil, min(inherited+daemonOOMPenalty, maxOOMAdjustment)), 0)
}
