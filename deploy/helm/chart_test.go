//go:build integration && linux

// Package helm has no code. Its tests install the chart on a real API server. One runs its pods
// under a real kubelet in a guest. The others, which need several nodes, run them as processes in
// network namespaces.
package helm

import (
	"bytes"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	csi "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/forebay/forebay/system/security/pki"
	"github.com/forebay/forebay/system/testenv"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// output returns the standard output of cmd. An error includes both of its streams.
func output(cmd *exec.Cmd) (string, error) {
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%w\n%s%s", err, out, &stderr)
	}
	return string(out), err
}

// fetch returns the body of a successful HTTP response.
func fetch(config *tls.Config, method, url, token, body string) (string, error) {
	request, err := http.NewRequest(method, url, strings.NewReader(body))
	if err != nil {
		return "", err
	}

	request.Header.Set("Authorization", "Bearer "+token)
	client := http.Client{
		Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}, Timeout: 30 * time.Second,
	}
	response, err := client.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()

	text, err := io.ReadAll(response.Body)
	if response.StatusCode/100 != 2 {
		err = fmt.Errorf("%s %s: %s: %s", method, url, response.Status, text)
	}
	return string(text), err
}

// kubernetes is a real API server without nodes.
type kubernetes struct {
	dir, binary, chart string
	port               int // of the API server, on the loopback interface
	addresses          int // the number of IP addresses that pods have had
}

func (k *kubernetes) path(name string) string { return filepath.Join(k.dir, name) }

func (k *kubernetes) try(argv ...string) (string, error) {
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Dir = k.dir
	return output(cmd)
}

func (k *kubernetes) run(t *testing.T, argv ...string) string {
	t.Helper()
	out, err := k.try(argv...)
	if err != nil {
		t.Fatalf("%s: %v", strings.Join(argv, " "), err)
	}
	return out
}

func startKubernetes(t *testing.T) *kubernetes {
	tools := os.Getenv("FOREBAY_KUBERNETES")
	if tools == "" {
		testenv.Missing(t, "needs root and the programs of Kubernetes: run make test-chart")
	}

	ports := freePorts(t, 3)
	k := &kubernetes{dir: t.TempDir(), port: ports[0]}
	k.binary = k.path("bin/forebay")
	must(t, errors.Join(os.Mkdir(k.path("bin"), 0o755), os.Mkdir(k.path("root"), 0o755)))
	_, err := output(exec.Command("cp", testenv.Forebay(t), k.binary))
	must(t, err)
	k.chart, err = filepath.Abs("forebay")
	must(t, err)
	t.Setenv("PATH", k.path("bin")+":"+os.Getenv("PATH"))

	for _, name := range []string{
		"helm", "kubectl", "etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubelet",
	} {
		must(t, os.Symlink(filepath.Join(tools, name), k.path("bin/"+name)))
	}

	token := rand.Text()
	server := fmt.Sprint("https://127.0.0.1:", k.port)
	t.Setenv("HOME", k.dir)
	t.Setenv("KUBECONFIG", k.path("kubeconfig"))
	must(t, os.WriteFile(k.path("tokens.csv"), []byte(token+",admin,1,system:masters\n"), 0o600))

	_, err = pki.Init(k.path("accounts"), "") // Its key signs the tokens of service accounts.
	must(t, errors.Join(err, os.WriteFile(k.path("kubeconfig"), []byte(`
clusters: [{name: c, cluster: {server: "`+server+`", insecure-skip-tls-verify: true}}]
users: [{name: u, user: {token: `+token+`}}]
contexts: [{name: c, context: {cluster: c, user: u}}]
current-context: c`), 0o600)))

	etcd := fmt.Sprint("http://127.0.0.1:", ports[1])
	k.serve(t, "etcd", "--data-dir=etcd", "--listen-client-urls="+etcd, "--advertise-client-urls="+etcd,
		fmt.Sprint("--listen-peer-urls=http://127.0.0.1:", ports[2]))
	k.serve(t, "kube-apiserver", "--etcd-servers="+etcd, "--cert-dir=apiserver", "--advertise-address=10.77.0.1",
		"--bind-address=127.0.0.1", fmt.Sprint("--secure-port=", k.port),
		"--token-auth-file=tokens.csv", "--authorization-mode=RBAC", "--allow-privileged",
		"--service-cluster-ip-range=10.96.0.0/24", "--service-account-issuer=https://kubernetes",
		"--service-account-key-file=accounts/ca.crt", "--service-account-signing-key-file=accounts/ca.key",
		"--disable-admission-plugins=ServiceAccount,TaintNodesByCondition")

	testenv.EventuallyWithin(t, 5*time.Minute, "the API server", func() error {
		_, err := fetch(&tls.Config{InsecureSkipVerify: true}, "GET", server+"/readyz", token, "")
		if log, _ := os.ReadFile(k.path("kube-apiserver.log")); err != nil {
			return fmt.Errorf("%w\n%s", err, log[max(0, len(log)-2000):])
		}
		return nil
	})
	return k
}

// freePorts returns n different ports that are unused on the loopback interface.
func freePorts(t *testing.T, n int) (ports []int) {
	for range n {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		must(t, err)
		defer l.Close()

		ports = append(ports, l.Addr().(*net.TCPAddr).Port)
	}
	return ports
}

// serve runs a program until the test ends, with its output in NAME.log.
func (k *kubernetes) serve(t *testing.T, name string, args ...string) {
	cmd := exec.Command("sh", append([]string{"-c", `exec "$0" "$@" >"$0.log" 2>&1`, name}, args...)...)
	cmd.Dir = k.dir
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	must(t, cmd.Start())
	t.Cleanup(func() { cmd.Process.Kill(); cmd.Wait() })
}

// installWithTLS installs the release "forebay", and creates the certificates as its notes say.
func (k *kubernetes) installWithTLS(t *testing.T, namespace string) {
	notes, err := k.install("forebay", namespace)
	must(t, err)
	commands := regexp.MustCompile(`(?m)^  (forebay auth|kubectl .* create secret).*`).FindAllString(notes, -1)
	k.run(t, "sh", "-ec", strings.Join(commands, "\n"))
}

// install installs or upgrades a release with the values in testdata/NAMESPACE.yaml, and returns
// its notes. Helm applies the objects on the server, which rejects unknown fields.
func (k *kubernetes) install(name, namespace string, args ...string) (string, error) {
	return k.try(append([]string{"helm", "upgrade", "--install", name, k.chart, "-n", namespace, "--create-namespace",
		"-f", k.chart + "/../testdata/" + namespace + ".yaml"}, args...)...)
}

// TestChart runs all cases on one API server, which is slow to start.
func TestChart(t *testing.T) {
	k := startKubernetes(t)
	k.run(t, "sh", "-ec", `ip link add br0 type bridge; ip address add 10.77.0.1/24 dev br0
		ip link set br0 address 02:00:00:00:00:01 up`)

	crds := os.Getenv("FOREBAY_PROMETHEUS_OPERATOR") + "/example/prometheus-operator-crd/monitoring.coreos.com_"
	k.run(t, "kubectl", "create", "-f", crds+"servicemonitors.yaml", "-f", crds+"prometheusrules.yaml")
	k.run(t, "kubectl", "wait", "--for=condition=Established", "crd", "--all")

	t.Run("values", k.testValues)
	t.Run("guide", k.testGuide)
	t.Run("TLS", k.testTLS)
	t.Run("insecure", k.testInsecure)
}

// testValues checks that the API server accepts the defaults and all options, and that the schema
// rejects mistakes.
func (k *kubernetes) testValues(t *testing.T) {
	k.run(t, "helm", "lint", "--strict", k.chart)
	k.run(t, "sh", "-ec", `helm package "$0"; mv forebay-*.tgz forebay.tgz`, k.chart)
	k.run(t, "helm", "install", "forebay", "forebay.tgz", "-n", "plain", "--create-namespace",
		"--set", "monitoring.dashboard.enabled=true")
	var dashboard struct{ Panels []any }
	must(t, json.Unmarshal(k.release(t, "plain").files("ConfigMap/forebay-dashboard")["forebay.json"], &dashboard))
	if len(dashboard.Panels) == 0 {
		t.Error("the dashboard has no panels")
	}
	k.run(t, "helm", "uninstall", "forebay", "-n", "plain")

	name := strings.Repeat("long-", 10) + "end" // the longest that Helm allows
	_, err := k.install(name, "options")
	must(t, err)

	for key, o := range k.release(t, "options").objects {
		// The StatefulSet controller adds 11 characters to get the value of a label.
		if o.Kind == "StatefulSet" && len(o.Metadata.Name) > 63-11 {
			t.Errorf("the name of %s is too long", key)
		}
	}

	for _, mistake := range []string{
		"master.replicas=2", "worker.tier=x", "worker.tiers[0].capacity=10Gi", "csi.kubeletDir=relative",
	} {
		_, err := k.try("helm", "template", k.chart, "--set", mistake)
		if !strings.Contains(fmt.Sprint(err), "schema") {
			t.Errorf("--set %s gave %v", mistake, err)
		}
	}
}

// testGuide checks that the API server accepts the guide's objects, and the chart its values.
func (k *kubernetes) testGuide(t *testing.T) {
	guide, err := os.ReadFile("../../docs/guide/kubernetes.md")
	must(t, err)
	blocks := regexp.MustCompile("(?s)```yaml\n(.*?)```").FindAllSubmatch(guide, -1)
	if len(blocks) < 3 {
		t.Fatalf("the guide has only %d examples", len(blocks))
	}

	for _, block := range blocks {
		must(t, os.WriteFile(k.path("example.yaml"), block[1], 0o644))
		if !bytes.HasPrefix(block[1], []byte("apiVersion")) {
			rendered := k.run(t, "helm", "template", "guide", k.chart, "-f", "example.yaml")
			must(t, os.WriteFile(k.path("example.yaml"), []byte(rendered), 0o644))
		}
		k.run(t, "kubectl", "create", "--dry-run=server", "--validate=strict", "-f", "example.yaml")
	}
}

// testTLS runs three masters, two workers, a gateway and the CSI controller.
func (k *kubernetes) testTLS(t *testing.T) {
	k.installWithTLS(t, "tls")
	r := k.release(t, "tls")
	share := r.onNode("", "/nfs")
	must(t, errors.Join(os.MkdirAll(share, 0o755), os.Chown(share, 10001, 10001)))

	// A master starts before the names of the others resolve.
	const masters = "StatefulSet/forebay-master"
	first := r.start(masters, "forebay-master-0", "a")
	testenv.EventuallyWithin(t, 90*time.Second, "the first master", func() error {
		return first.probe(first.main().StartupProbe, first.main().LivenessProbe)
	})

	if first.probe(first.main().ReadinessProbe) == nil {
		t.Fatal("one of three masters is ready by itself")
	} else if r.objects[masters].Spec.PodManagementPolicy != "Parallel" {
		t.Fatal("Kubernetes would wait for the first master forever")
	}

	r.start(masters, "forebay-master-1", "b")
	r.start("DaemonSet/forebay-worker", "worker-a", "a")
	gateway := r.start("Deployment/forebay-gateway", "gateway", "a")
	r.start(masters, "forebay-master-2", "c")
	r.start("DaemonSet/forebay-worker", "worker-b", "b")
	admin := r.start("Deployment/forebay-admin", "admin", "b")
	r.waitReady()
	admin.waitHealthy(2)
	admin.roundTrip("/first")
	if text, err := os.ReadFile(share + "/first"); string(text) != "/first\n" {
		t.Errorf("the under store has %q, %v", text, err)
	}

	token, err := admin.exec("forebay", "auth", "token", "create", "root")
	must(t, err)

	token = strings.TrimSpace(token)
	https := r.verifying("forebay-gateway-tls", "ca.crt", "forebay-gateway.tls.svc")
	files := "https://" + gateway.address("rest") + "/api/v1/files?path="
	throughGateway := func(path string) {
		t.Helper()
		testenv.EventuallyWithin(t, 90*time.Second, "the gateway", func() error {
			_, err := fetch(https, "PUT", files+path, token, path)
			return err
		})
		if text, err := admin.exec("forebay", "fs", "cat", path); text != path {
			t.Errorf("a file from the gateway has %q, %v", text, err)
		}
	}

	throughGateway("/rest")
	r.checkServices()
	r.checkController()

	// All masters fail at once, and come back with other addresses.
	for i := range 3 {
		r.pods[fmt.Sprint("forebay-master-", i)].replace(syscall.SIGKILL)
	}

	r.pods["worker-b"].replace(syscall.SIGTERM)
	r.waitReady()
	admin.waitHealthy(2)
	throughGateway("/after-failure")

	// One master is replaced, and the others must find it.
	r.pods["forebay-master-1"].replace(syscall.SIGTERM)
	r.waitReady()
	admin.waitHealthy(2)
	if text, err := fetch(https, "GET", files+"/first", token, ""); text != "/first\n" {
		t.Errorf("after the restarts, the first file has %q, %v", text, err)
	}
}

// testInsecure runs one master without TLS, and then follows the guide to grow to three.
func (k *kubernetes) testInsecure(t *testing.T) {
	_, err := k.install("small", "insecure")
	must(t, err)
	r := k.release(t, "insecure")
	const masters = "StatefulSet/small-forebay-master"
	first := r.start(masters, "small-forebay-master-0", "a")
	r.start("DaemonSet/small-forebay-worker", "worker", "a")
	admin := r.start("Deployment/small-forebay-admin", "admin", "a")
	r.waitReady()
	admin.waitHealthy(1)
	admin.roundTrip("/file")

	if _, err := k.install("small", "insecure", "--set", "master.replicas=3"); !strings.Contains(fmt.Sprint(err),
		"master.replicas differs") {
		t.Fatalf("adding masters without master.join gave %v", err)
	}

	_, err = k.install("small", "insecure", "--set", "master.replicas=3,master.join=true")
	must(t, err)
	r.refresh()

	for _, id := range []string{"small-forebay-master-1", "small-forebay-master-2"} {
		r.start(masters, id, "b")
		testenv.EventuallyWithin(t, 90*time.Second, "a new master", func() error {
			_, err := admin.exec("forebay", "admin", "journal", "quorum", "add", id,
				id+".small-forebay-master.insecure.svc.cluster.local:19997")
			return err
		})
	}

	r.waitReady()
	admin = admin.replace(syscall.SIGKILL)
	first.replace(syscall.SIGTERM)
	r.waitReady()
	admin.waitHealthy(1)
	if text, err := admin.exec("forebay", "fs", "cat", "/file"); text != "/file\n" {
		t.Errorf("with three masters, the file has %q, %v", text, err)
	}
}

// waitHealthy waits until the cluster has the given number of workers, and doctor finds no problem.
func (p *pod) waitHealthy(workers int) {
	p.t.Helper()
	testenv.EventuallyWithin(p.t, 90*time.Second, "a healthy cluster", func() error {
		var list []any
		text, err := p.exec("sh", "-ec", "forebay --timeout 5s admin doctor >&2; forebay worker ls --json")
		if err == nil && (json.Unmarshal([]byte(text), &list) != nil || len(list) != workers) {
			err = fmt.Errorf("want %d workers, got %s", workers, text)
		}
		return err
	})
}

// roundTrip writes a file that contains its path, and reads it back.
func (p *pod) roundTrip(path string) {
	p.t.Helper()
	if text, err := p.exec("sh", "-ec", `echo $0 | forebay fs put - $0; forebay fs cat $0`, path); text != path+"\n" {
		p.t.Fatalf("writing and reading %s gave %q, %v", path, text, err)
	}
}

// verifying returns a TLS configuration that trusts the CA in a secret, and expects a host name.
func (r *release) verifying(secret, key, host string) *tls.Config {
	config := &tls.Config{RootCAs: x509.NewCertPool(), ServerName: host}
	config.RootCAs.AppendCertsFromPEM(r.files("Secret/" + secret)[key])
	return config
}

// checkServices checks that each service leads to ports of running pods, and scrapes those pods as
// the ServiceMonitors tell Prometheus to.
func (r *release) checkServices() {
	scraped := 0
	for key, service := range r.objects {
		if service.Kind != "Service" {
			continue
		} else if len(r.behind(service)) == 0 {
			r.t.Errorf("%s selects no pod", key)
		}
		for _, p := range r.behind(service) {
			for _, port := range service.Spec.Ports {
				scraped += r.scrape(service, port.Name, p.address(port.TargetPort))
			}
		}
	}

	if scraped != 6 {
		r.t.Errorf("Prometheus would have %d targets, want 3 masters, 2 workers and a gateway", scraped)
	}
}

// scrape returns the number of ServiceMonitor endpoints that select a service's port, and checks
// that each gets metrics from address.
func (r *release) scrape(service object, port, address string) (n int) {
	for _, monitor := range r.objects {
		var selector struct{ MatchLabels map[string]string }
		json.Unmarshal(monitor.Spec.Selector, &selector)

		for _, e := range monitor.Spec.Endpoints {
			if e.Port != port || !selects(selector.MatchLabels, service.Metadata.Labels) {
				continue
			}
			ca := e.TLSConfig.CA.Secret
			text, err := fetch(r.verifying(ca.Name, ca.Key, e.TLSConfig.ServerName), "GET",
				e.Scheme+"://"+address+"/metrics", "", "")
			n++
			if !strings.Contains(text, "forebay_build_info") {
				r.t.Errorf("scraping %s gave no metrics: %v", service.Metadata.Name, err)
			}
		}
	}
	return n
}

// checkController makes the calls that the provisioner would make for a claim of the chart's
// storage class.
func (r *release) checkController() {
	t, ctx := r.t, r.t.Context()
	p := r.start("Deployment/forebay-csi-controller", "csi-controller", "b")
	socket := r.path("csi.sock") // The path of a socket has at most 107 bytes.
	must(t, os.Symlink(p.volumes["socket"]+"/csi.sock", socket))
	testenv.EventuallyWithin(t, 90*time.Second, "the CSI socket", func() error {
		_, err := os.Stat(socket)
		return err
	})

	conn, err := grpc.NewClient("unix://"+socket, grpc.WithTransportCredentials(insecure.NewCredentials()))
	must(t, err)
	defer conn.Close()

	controller := csi.NewControllerClient(conn)
	var class struct {
		Provisioner  string
		Parameters   map[string]string
		MountOptions []string
	}

	must(t, json.Unmarshal([]byte(r.run(t, "kubectl", "get", "storageclass/forebay", "-o", "json")), &class))
	plugin, err := csi.NewIdentityClient(conn).GetPluginInfo(ctx, &csi.GetPluginInfoRequest{})
	must(t, err)
	if plugin.Name != class.Provisioner {
		t.Errorf("the controller is %s, but the class needs %s", plugin.Name, class.Provisioner)
	}

	capability := &csi.VolumeCapability{
		AccessType: &csi.VolumeCapability_Mount{
			Mount: &csi.VolumeCapability_MountVolume{MountFlags: class.MountOptions},
		},
		AccessMode: &csi.VolumeCapability_AccessMode{Mode: csi.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER},
	}

	created, err := controller.CreateVolume(ctx, &csi.CreateVolumeRequest{
		Name: "pvc-1", Parameters: class.Parameters, VolumeCapabilities: []*csi.VolumeCapability{capability},
		CapacityRange: &csi.CapacityRange{RequiredBytes: 1 << 30},
	})
	must(t, err)
	id := created.Volume.VolumeId

	// The directory has its group only in the namespace, and must keep it after a sync.
	_, err = r.pods["admin"].exec("forebay", "fs", "ls", "-R", "--sync", "0s", "/")
	must(t, err)
	text, err := r.pods["admin"].exec("forebay", "fs", "stat", "--json", id)
	if !regexp.MustCompile(`"group": ?"1000"`).MatchString(text) {
		t.Errorf("the volume has the status %s, %v", text, err)
	}

	_, err = controller.DeleteVolume(ctx, &csi.DeleteVolumeRequest{VolumeId: id})
	must(t, err)
	if !p.stop(syscall.SIGTERM) {
		t.Error("the controller did not exit cleanly")
	}
}
