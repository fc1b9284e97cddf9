package mounter

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
)

// probeTimeout is how long a FUSE daemon may take to answer statfs(2). A daemon answers within two
// seconds even if the cluster is down.
const probeTimeout = 10 * time.Second

// list implements Client.List.
func (m *Mounter) list(ctx context.Context) ([]Status, error) {
	var list []Status
	for _, v := range m.all() {
		if s := v.snapshot(); s.Point != "" {
			list = append(list, s)
		}
	}

	table, err := readMounts()
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()

	processes := sync.OnceValue(processesByCgroup)
	var probes sync.WaitGroup
	for i, s := range list {
		if s.Problem == "" {
			probes.Go(func() { list[i].Problem = m.probe(ctx, s, table, processes) })
		}
	}

	probes.Wait()
	return list, nil
}

// probe returns the reason why a pod cannot use a volume, or "".
func (m *Mounter) probe(ctx context.Context, s Status, table mountTable, processes func() map[string]string) string {
	_, err := m.usage(ctx, s.ID, s.Point)
	switch {
	case dfs.IsKind(err, dfs.NotFound): // The volume has just been unmounted.
		return ""
	case errors.Is(err, context.DeadlineExceeded):
		return fmt.Sprintf("the FUSE daemon has not answered in %v: if that lasts, kill it", probeTimeout)
	case err != nil:
		return "the FUSE mount is dead: " + dfs.DetailOf(err)
	}

	device := table.device(s.Point)
	for _, t := range s.Targets {
		dead := slices.DeleteFunc(slices.Clone(table[t.Path]), func(e mountEntry) bool { return e.device == device })
		rest, inPod := strings.CutPrefix(t.Path, m.cfg.KubeletDir+"/pods/")
		pod, _, _ := strings.Cut(rest, "/")
		if inPod && len(dead) > 0 && podUses(processes(), pod, dead) {
			return fmt.Sprintf("the pod with the UID %s still has a dead mount: restart its containers", pod)
		}
	}
	return ""
}

// processesByCgroup maps each cgroup to the directory in /proc of one of its processes.
func processesByCgroup() map[string]string {
	processes := make(map[string]string)
	dirs, _ := filepath.Glob("/proc/[0-9]*") // The pattern is valid.
	for _, dir := range dirs {
		group, err := os.ReadFile(dir + "/cgroup")
		if err != nil || processes[string(group)] != "" {
			continue
		}
		if _, err := os.Readlink(dir + "/ns/mnt"); err == nil { // A zombie has no mounts.
			processes[string(group)] = dir
		}
	}
	return processes
}

// podUses reports whether a container of the pod with the given UID sees one of the mounts. A
// container without mount propagation keeps the mount that it started with.
func podUses(processes map[string]string, uid string, mounts []mountEntry) bool {
	for group, dir := range processes {
		// The kubelet's systemd driver writes the UID with underscores.
		if !strings.Contains(strings.ReplaceAll(group, "_", "-"), "pod"+uid) {
			continue
		}

		table, _ := readMountsOf(dir) // The process may have exited.
		for path := range table {
			device := table.device(path)
			if device != "" && slices.ContainsFunc(mounts, func(e mountEntry) bool { return e.device == device }) {
				return true
			}
		}
	}
	return false
}
