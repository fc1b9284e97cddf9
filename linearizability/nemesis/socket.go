package nemesis

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// owner returns the name of the process that owns the socket bound to the given port of 127.0.0.1,
// or "" if none of processes does. It searches /proc, because nothing in the connection identifies
// the master.
func owner(port int, processes map[string]int) string {
	table, err := os.ReadFile("/proc/net/tcp")
	if err != nil {
		return ""
	}

	socket := socketAt(string(table), port)
	if socket == "" {
		return ""
	}

	for name, pid := range processes {
		files, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid))
		for _, f := range files {
			if to, err := os.Readlink(f); err == nil && to == socket {
				return name
			}
		}
	}
	return ""
}

// socketAt returns the "socket:[inode]" link target for a local port, given the text of
// /proc/net/tcp. The second field is the local address in hexadecimal, and the tenth is the inode;
// see proc(5).
func socketAt(table string, port int) string {
	local := fmt.Sprintf("0100007F:%04X", port)
	for line := range strings.Lines(table) {
		if f := strings.Fields(line); len(f) > 9 && f[1] == local && f[9] != "0" {
			return "socket:[" + f[9] + "]"
		}
	}
	return ""
}
