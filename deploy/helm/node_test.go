//go:build vm && linux

package helm

import (
	"os"
	"os/exec"
	"testing"
	"time"

	"github.com/forebay/forebay/deploy/internal/guest"
)

// node is a Kubernetes cluster whose only node is a guest. The control plane runs on the host.
type node struct {
	*kubernetes
	guest *guest.Guest
}

// buildImages returns a directory with two releases of the image, and with pause:local, which is
// the same without Forebay and only waits. The directory also has the DNS server.
func buildImages(t *testing.T) string {
	dir := t.TempDir()
	_, err := output(exec.Command("sh", "-ec", `
		for version in v0.1.0 v0.1.1; do ../docker/build-image $version $0/images/$version.tar; done
		CGO_ENABLED=0 go build -o $0/images/dns ./testdata/dns
		cd $0
		skopeo copy docker-archive:images/v0.1.0.tar oci:oci:release
		umoci raw unpack --image oci:release root
		rm root/usr/bin/forebay
		tar -cf root.tar -C root .
		umoci new --image oci:pause
		umoci raw add-layer --image oci:pause root.tar
		umoci config --image oci:pause --config.env PATH=/usr/bin --config.entrypoint=sh --config.entrypoint=-c \
			--config.entrypoint='trap exit TERM; sleep 1d & wait'
		skopeo copy oci:oci:pause docker-archive:images/pause.tar:pause:local`, dir))

	must(t, err)
	return dir + "/images"
}

// addNode starts the controllers, the scheduler and a node that has the images.
func (k *kubernetes) addNode(t *testing.T, images string) *node {
	// The guest's clock falls behind, so the controller that evicts silent nodes is left out.
	common := []string{"--kubeconfig=kubeconfig", "--leader-elect=false", "--secure-port=0"}
	k.serve(t, "kube-scheduler", common...)
	k.serve(t, "kube-controller-manager", append(common,
		"--controllers=daemonset,deployment,replicaset,statefulset,endpointslice,persistentvolume-binder")...)

	g := guest.Boot(t, guest.Options{MemoryMiB: 3072, Forward: []int{k.port}})
	for _, file := range []string{images, k.path("bin/kubelet"), k.path("kubeconfig"), "testdata/node.sh"} {
		g.Copy(t, file)
	}

	t.Cleanup(func() {
		if t.Failed() {
			objects, _ := k.try("kubectl", "get", "pods,events", "-A")
			logs, _ := g.Try("journalctl -n 30 -u kubelet; tail -n 20 /var/log/pods/*/*/*.log")
			t.Log(objects, logs)
		}
	})

	g.Run(t, "bash -e /share/node.sh "+guest.HostAddress)
	return &node{k, g}
}

func (n *node) kubectl(t *testing.T, args ...string) string {
	t.Helper()
	return n.run(t, append([]string{"kubectl", "-n", "guest"}, args...)...)
}

// waitTimeout limits each wait by the host's clock, on which the guest can be very slow.
const waitTimeout = 20 * time.Minute

// wait runs a kubectl command that waits for something.
func (n *node) wait(t *testing.T, args ...string) {
	t.Helper()
	n.kubectl(t, append(args, "--timeout="+waitTimeout.String())...)
}

func (n *node) create(t *testing.T, objects string) {
	t.Helper()
	must(t, os.WriteFile(n.path("objects.yaml"), []byte(objects), 0o644))
	n.kubectl(t, "create", "-f", "objects.yaml")
}
