//go:build vm && linux

package helm

import (
	"fmt"
	"strings"
	"testing"
)

// TestGuestKubernetes runs the release image and the chart under a real kubelet. One pod uses its
// volume throughout, and must never see an error.
func TestGuestKubernetes(t *testing.T) {
	images := buildImages(t)
	k := startKubernetes(t)
	k.installWithTLS(t, "guest") // Later certificates would not be valid yet by the guest's clock.
	n := k.addNode(t, images)

	for _, step := range []struct {
		name string
		run  func(*testing.T)
	}{
		{"install", n.testInstall}, {"upgrade", n.testUpgrade}, {"newer configuration", n.testNewerConfiguration},
		{"daemon killed", n.testDaemonKilled}, {"out of memory", n.testOutOfMemory},
	} {
		if !t.Run(step.name, step.run) {
			return
		}
		n.checkSteady(t)
	}

	n.wait(t, "delete", "pod/steady")
	t.Run("mounter killed", n.testMounterKilled)
	t.Run("delete pods", n.testDeletePods)
}

// functions are available in the test's scripts.
const functions = `
AWAIT=600
# daemon VOLUME prints the process ID of a volume's FUSE daemon.
daemon() { pgrep -f -- "--root=/$1 .*--restart=false"; }
# usable CONTAINER succeeds if a container of the pod "fragile" can write and read its volume.
usable() {
	local file=/proc/$(pgrep -of "container-$1")/root/data/$RANDOM
	echo $1 >$file && grep -q $1 $file
}
# logged CONTAINER TEXT succeeds if a container has printed the text.
logged() { grep -qs "$2" /var/log/pods/*/$1/*.log; }
# inside CONTAINER COMMAND... is like kubectl exec.
inside() {
	local id=$(ctr -n k8s.io containers ls -q "labels.\"io.kubernetes.container.name\"==$1")
	ctr -n k8s.io tasks exec --exec-id $RANDOM $(ctr -n k8s.io tasks ls -q | grep -F "$id") "${@:2}"
}
`

func (n *node) script(t *testing.T, script string) string {
	t.Helper()
	return n.guest.Run(t, functions+script)
}

const mounterPod = "--selector=app.kubernetes.io/component=csi-mounter"

// startPod starts a pod of testdata/pods.yaml, with a volume for the directory of the same name.
func (n *node) startPod(t *testing.T, name string) {
	n.create(t, fmt.Sprintf(`
apiVersion: v1
kind: PersistentVolume
metadata: {name: %[1]s}
spec:
  capacity: {storage: 1Gi}
  accessModes: [ReadWriteMany]
  csi: {driver: csi.forebay.github.io, volumeHandle: %[1]s, volumeAttributes: {path: /%[1]s}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: %[1]s}
spec: {volumeName: %[1]s, accessModes: [ReadWriteMany], resources: {requests: {storage: 1Gi}}}`, name))
	n.kubectl(t, "create", "-f", n.chart+"/../testdata/pods.yaml", "--selector=app="+name)
}

// checkSteady checks that the pod "steady" makes progress, and that no container of the chart has
// restarted.
func (n *node) checkSteady(t *testing.T) {
	t.Helper()
	n.script(t, `pgrep -u 1000; cd /srv/store/steady; await test -s file-$(($(ls | wc -l) + 1))`)
	restarts := n.kubectl(t, "get", "pods", "--selector=app.kubernetes.io/name=forebay",
		"-o", "jsonpath={..restartCount}")
	if strings.Trim(restarts, "0 ") != "" {
		t.Fatalf("the chart's containers have restarted: %s", restarts)
	}
}

func (n *node) awaitRollout(t *testing.T) {
	n.wait(t, "rollout", "status", "statefulset/forebay-master", "daemonset/forebay-worker",
		"daemonset/forebay-csi-node", "deployment/forebay-gateway")
}

func (n *node) testInstall(t *testing.T) {
	for i := range 3 {
		n.create(t, fmt.Sprintf(`
apiVersion: v1
kind: PersistentVolume
metadata: {name: master-%[1]d}
spec: {capacity: {storage: 20Gi}, accessModes: [ReadWriteOnce], hostPath: {path: /srv/master-%[1]d}}`, i))
	}

	n.awaitRollout(t)
	n.startPod(t, "steady")
	n.wait(t, "wait", "--for=condition=Ready", "pods", "--selector=app.kubernetes.io/component!=csi-controller")
	n.script(t, "inside gateway forebay admin doctor")

	ordinary := n.kubectl(t, "get", "pods", "-o", "jsonpath={.items[?(@.spec.priority==0)].spec.containers[0].name}")
	if ordinary != "steady" {
		t.Errorf("the pods without a priority are %q", ordinary)
	}
}

// testUpgrade pauses the upgrade after the first master. The old worker must still serve then, and
// no new server may have started.
func (n *node) testUpgrade(t *testing.T) {
	partition := func(first int) {
		n.kubectl(t, "patch", "statefulset/forebay-master", "-p",
			fmt.Sprintf(`{"spec": {"updateStrategy": {"rollingUpdate": {"partition": %d}}}}`, first))
	}

	partition(2)
	_, err := n.install("forebay", "guest", "--set", "image.tag=0.1.1")
	must(t, err)
	n.script(t, `
		await logged wait-for-masters 'still runs v0.1.0'
		await pgrep -f '^forebay admin wait-for-masters --settled'`)
	n.wait(t, "rollout", "status", "statefulset/forebay-master")
	n.checkSteady(t)
	n.script(t, "for c in worker gateway; do inside $c forebay version | grep v0.1.0; done")

	partition(0)
	n.awaitRollout(t)
	n.script(t, `
		inside worker forebay version | grep v0.1.1
		inside mounter forebay version | grep v0.1.0`)
}

// testNewerConfiguration checks that the old mounter mounts a volume although its configuration has
// a key of a later release. The key stays for the following steps, in which daemons restart.
func (n *node) testNewerConfiguration(t *testing.T) {
	text := n.kubectl(t, "get", "configmap/forebay-config", "-o", `jsonpath={.data.forebay\.yaml}`)
	n.kubectl(t, "patch", "configmap/forebay-config", "-p",
		fmt.Sprintf(`{"data": {"forebay.yaml": %q}}`, text+"\nfuture: {key: 1}\n"))
	n.kubectl(t, "annotate", "pods", "--all", "refresh=now") // The kubelet would take a minute.
	n.script(t, `await grep -q future /proc/$(pgrep -f 'csi mounter')/root/etc/forebay/forebay.yaml`)

	n.startPod(t, "fragile")
	n.wait(t, "wait", "--for=condition=Ready", "pod/fragile")
	n.script(t, `usable plain; logged mounter 'ignoring unknown.*future'`)

	// The other servers would refuse that key if they restarted.
	n.script(t, "inside worker forebay config show")
}

// testDaemonKilled checks how each kind of container recovers, and that the mounter is not ready
// while one has not.
func (n *node) testDaemonKilled(t *testing.T) {
	n.script(t, `
		kill -KILL $(daemon fragile)
		await usable propagating
		await usable probed
		fails usable plain`)
	n.wait(t, "wait", "--for=condition=Ready=false", "pods", mounterPod)

	uid := n.kubectl(t, "get", "pod/fragile", "-o", "jsonpath={.metadata.uid}")
	n.script(t, `
		fails inside mounter forebay csi volumes --socket /csi/mounter.sock | grep '`+uid+` still has a dead mount'
		pkill -f container-plain
		await usable plain`)
	n.wait(t, "wait", "--for=condition=Ready", "pods", mounterPod)
}

// testOutOfMemory exceeds the mounter's memory limit. A daemon is too slow to grow that much in the
// guest, so another process takes the memory, and the daemon gets the highest OOM score.
func (n *node) testOutOfMemory(t *testing.T) {
	n.script(t, `
		group() { echo /sys/fs/cgroup$(cut -d: -f3 /proc/$1/cgroup); }
		grep -x 1 $(group $(pgrep -f '^forebay worker'))/memory.oom.group # The kubelet does set it.

		victim=$(daemon fragile)
		mounter=$(group $victim)
		echo 1000 >/proc/$victim/oom_score_adj
		fails sh -c "echo 0 >$mounter/cgroup.procs; exec dd if=/dev/zero of=/dev/null bs=1G count=1"
		dmesg | grep "Memory cgroup out of memory: Killed process $victim "
		grep -x 'oom_group_kill 0' $mounter/memory.events
		await usable propagating`)
}

// testMounterKilled checks that the old mounter restarts with the newer configuration, and restores
// the mounts.
func (n *node) testMounterKilled(t *testing.T) {
	n.script(t, `
		old=$(daemon fragile)
		pkill -KILL -f '^forebay csi mounter'
		await test ! -e /proc/$old
		await usable propagating`)
}

// testDeletePods checks that nothing stays mounted, and that the store has all that was written.
func (n *node) testDeletePods(t *testing.T) {
	n.wait(t, "delete", "pod/fragile")
	n.script(t, `
		await fails grep -q fuse.forebay /proc/mounts
		await fails pgrep -f 'forebay mount '
		cd /srv/store/steady
		last=$(ls file-* | wc -l)
		cat $(seq -f file-%g $last) | diff - <(seq $last)
		grep -vx $last open | diff - <(seq $((last - 1)); echo last)`)
}
