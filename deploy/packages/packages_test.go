//go:build integration

// Package packages has the scripts of the deb and rpm packages. Its tests check the release's
// configuration, and the files in deploy/systemd and deploy/docker. Most of them need the tools
// that make test-packages installs.
package packages

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/forebay/forebay/system/testenv"
)

// TestRelease builds the packages for this machine, and uses them.
func TestRelease(t *testing.T) {
	tools := os.Getenv("FOREBAY_RELEASE_TOOLS")
	if tools == "" {
		testenv.Missing(t, "run make test-packages")
	}

	dir := t.TempDir()
	snapshot(t, filepath.Join(tools, "goreleaser"), dir)

	t.Run("contents", func(t *testing.T) {
		for _, pattern := range []string{"*.deb", "*.rpm", "*.tar.gz", "checksums.txt"} {
			if found, _ := filepath.Glob(filepath.Join(dir, "dist", pattern)); len(found) != 1 {
				t.Errorf("the release has %q, want one %s", found, pattern)
			}
		}
	})

	t.Run("deb", func(t *testing.T) { sandbox(t, dir, "testdata/deb.sh") })
	t.Run("compose", func(t *testing.T) {
		config := run(t, nil, filepath.Join(tools, "docker-compose"), "-f", "deploy/docker/compose.yaml",
			"--profile", "cli", "config", "--format", "json")
		writeServices(t, dir, config)
		sandbox(t, dir, "testdata/compose.sh")
	})
}

// snapshot checks .goreleaser.yaml, and builds its artifacts for this machine in dir/dist. It
// leaves out the compiler's settings, with which every dependency would be compiled again.
func snapshot(t *testing.T, goreleaser, dir string) {
	run(t, nil, goreleaser, "check")
	var config map[string]any
	check(t, yaml.Unmarshal(read(t, root, ".goreleaser.yaml"), &config))
	build := config["builds"].([]any)[0].(map[string]any)
	delete(build, "env")
	delete(build, "flags")
	build["goos"], build["goarch"] = []string{runtime.GOOS}, []string{runtime.GOARCH}
	config["dist"] = filepath.Join(dir, "dist")
	text, err := yaml.Marshal(config)
	check(t, errors.Join(err, os.WriteFile(filepath.Join(dir, "goreleaser.yaml"), text, 0o644)))
	run(t, nil, goreleaser, "release", "--snapshot", "--config", filepath.Join(dir, "goreleaser.yaml"))
	var metadata struct{ Version string }
	check(t, json.Unmarshal(read(t, dir, "dist", "metadata.json"), &metadata))
	check(t, os.WriteFile(filepath.Join(dir, "version"), []byte("v"+metadata.Version), 0o644))
}

// writeServices builds the image, and unpacks it in dir/image. It writes dir/services.sh, which has
// a function that runs each service of a Compose file there.
func writeServices(t *testing.T, dir string, config []byte) {
	var image struct {
		Config struct {
			User, WorkingDir string
			Env, Entrypoint  []string
		}
	}

	check(t, json.Unmarshal(run(t, nil, "sh", "-ec", `
		deploy/docker/build-image v0.0.0 $0/image.tar >&2
		skopeo copy --quiet docker-archive:$0/image.tar:forebay:local oci:$0/oci:image
		umoci raw unpack --image $0/oci:image $0/image
		skopeo inspect --config oci:$0/oci:image`, dir), &image))
	user, group, _ := strings.Cut(image.Config.User, ":")

	var services strings.Builder
	var compose struct {
		Services map[string]struct {
			Entrypoint, Command []string
			Environment         map[string]string
		}
	}

	check(t, json.Unmarshal(config, &compose))
	for name, s := range compose.Services {
		words := append([]string{
			"unshare", "--root=/run/test/image", "--wd", image.Config.WorkingDir, "--setuid", user, "--setgid", group,
			"env", "-i",
		}, image.Config.Env...)
		for key, value := range s.Environment {
			words = append(words, key+"="+value)
		}

		if s.Entrypoint == nil {
			s.Entrypoint = image.Config.Entrypoint
		}

		fmt.Fprintf(&services, "service_%s() {", name)
		for _, word := range slices.Concat(words, s.Entrypoint, s.Command) {
			fmt.Fprintf(&services, " '%s'", strings.ReplaceAll(word, "'", `'\''`))
		}
		fmt.Fprintln(&services, ` "$@"; }`)
	}

	check(t, os.WriteFile(filepath.Join(dir, "services.sh"), []byte(services.String()), 0o644))
}

// sandbox runs a script with testdata/sandbox, which leaves this machine unchanged.
func sandbox(t *testing.T, dir, script string) {
	const unsupported = 3
	out, err := exec.CommandContext(t.Context(), "timeout", "-s", "KILL", "3m", "testdata/sandbox", dir, script).
		CombinedOutput()
	started := bytes.Contains(out, []byte("+ ")) // The script traces its commands.
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.ExitCode() == unsupported && !started {
		testenv.Missing(t, "this needs root, namespaces and overlayfs: %s", out)
	} else if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}

	for _, line := range regexp.MustCompile(`(?m)^(SKIPPED|.*Overall exposure).*`).FindAll(out, -1) {
		t.Logf("%s", line)
	}
}

// run runs a command in the root of the repository, and returns its standard output.
func run(t *testing.T, env []string, command ...string) []byte {
	t.Helper()
	var stderr bytes.Buffer
	cmd := exec.CommandContext(t.Context(), command[0], command[1:]...)
	cmd.Dir = root
	cmd.Env = append(os.Environ(), env...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s%s", strings.Join(command, " "), err, out, &stderr)
	}
	return out
}
