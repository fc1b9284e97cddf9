# Usage: node.sh HOST
#
# Makes the guest a Kubernetes node with the taint of a GPU node. The kubelet, its kubeconfig and the
# images are in /share.
modprobe -a overlay bridge veth
mkdir -p /etc/cni/net.d /etc/containerd /srv/master-{0,1,2}
install -d -o 10001 -g 10001 -m 777 /srv/store /srv/store/{steady,fragile}
cp /share/kubelet /share/images/dns /usr/local/bin/
sed "s/127.0.0.1/$1/" /share/kubeconfig >/etc/kubeconfig
touch /etc/resolv.conf
systemd-run dns

cat >/etc/cni/net.d/pods.conflist <<END
{"cniVersion": "0.4.0", "name": "pods", "plugins": [
  {"type": "bridge", "isDefaultGateway": true, "ipam": {"type": "host-local", "subnet": "10.88.0.0/24"}}
]}
END

cat >/etc/containerd/config.toml <<END
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "pause:local"
disable_apparmor = true
cni.bin_dir = "/usr/lib/cni"
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
runtime_type = "io.containerd.runc.v2"
options.SystemdCgroup = true
END

cat >/etc/kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
cgroupDriver: systemd
clusterDNS: [10.88.0.1]
clusterDomain: cluster.local
enableServer: false
localStorageCapacityIsolation: false
makeIPTablesUtilChains: false
registerWithTaints: [{key: nvidia.com/gpu, value: present, effect: NoSchedule}]
END

systemctl start containerd
for image in /share/images/*.tar; do ctr -n k8s.io images import "$image"; done
systemd-run --unit kubelet kubelet --config /etc/kubelet.yaml --kubeconfig /etc/kubeconfig --node-ip 10.0.2.15
