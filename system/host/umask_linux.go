package host

import (
	"os"
	"strconv"
	"strings"
)

// Umask returns the umask of this process, or 0o077 if /proc is not mounted. umask(2) would have to
// change it, which affects the files that other goroutines create.
func Umask() uint32 {
	status, _ := os.ReadFile("/proc/self/status")
	_, rest, _ := strings.Cut(string(status), "\nUmask:\t")
	digits, _, _ := strings.Cut(rest, "\n")

	mask, err := strconv.ParseUint(digits, 8, 32)
	if err != nil {
		return 0o077
	}
	return uint32(mask)
}
