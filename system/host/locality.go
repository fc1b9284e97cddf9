package host

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"os"
	"strings"
	"sync"
)

// Locality implements Host. It honors the environment variables of the settings locality.machine
// and locality.zone, so that they also apply to programs that load no configuration.
func (*Real) Locality() (machine, zone string) {
	return cmp.Or(os.Getenv("FOREBAY_LOCALITY_MACHINE"), defaultMachine()), os.Getenv("FOREBAY_LOCALITY_ZONE")
}

// defaultMachine identifies the running kernel and the network namespace, because host names are
// often not unique. The Java and Python clients compute the same value.
var defaultMachine = sync.OnceValue(func() string {
	boot, bootErr := os.ReadFile("/proc/sys/kernel/random/boot_id")
	namespace, namespaceErr := os.Readlink("/proc/self/ns/net") // "net:[INODE]"
	if bootErr != nil || namespaceErr != nil {
		name, _ := os.Hostname() // Without a name, the machine is unknown.
		return name
	}

	sum := sha256.Sum256([]byte(strings.TrimSpace(string(boot)) + namespace))
	return hex.EncodeToString(sum[:8])
})
