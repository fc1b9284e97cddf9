package harness

import (
	"context"
	"debug/buildinfo"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"runtime/debug"
	"strings"
	"time"

	"github.com/forebay/forebay/system/version"
)

// Manifest records how and where results were produced.
type Manifest struct {
	Experiment string `json:"experiment"`
	Command    string `json:"command"`
	// Scenario holds all parameters of the experiment, including those with default values.
	Scenario any `json:"scenario,omitempty"`
	// Standard is set if the scenario is the experiment's full one, without overrides.
	Standard bool `json:"standard,omitempty"`
	// Commit is the commit from which this program was built. It ends in "-dirty" if the tree had
	// changes.
	Commit string `json:"commit"`
	// Versions holds the versions of the other programs that ran, including the forebay binary.
	Versions map[string]string `json:"versions,omitempty"`
	// CGO holds the value of CGO_ENABLED with which each of Forebay's programs was built. Releases
	// use "0". The setting selects Pebble's allocator and decompressor.
	CGO     map[string]string `json:"cgo,omitempty"`
	Time    time.Time         `json:"time"`
	Seconds float64           `json:"seconds"` // duration of the experiment
	Machine Machine           `json:"machine"`
	Missing map[string]string `json:"missing,omitempty"` // why each missing system was not measured
	Notes   []string          `json:"notes,omitempty"`
	Rows    int               `json:"rows"`  // in raw.csv, without the header
	Files   []string          `json:"files"` // the other files that belong to the results
}

// Machine describes the machine that ran an experiment.
type Machine struct {
	CPU    string `json:"cpu"`
	Cores  int    `json:"cores"`
	Memory string `json:"memory"`
	Kernel string `json:"kernel"`
	Go     string `json:"go"`
}

// New starts the result of an experiment. Progress lines go to progress, which may be nil.
func New(experiment string, scenario any, progress io.Writer) *Result {
	self, _ := debug.ReadBuildInfo()
	return &Result{progress: progress, Manifest: Manifest{
		Experiment: experiment, Command: commandLine(os.Args), Scenario: scenario, Commit: Commit(),
		Time: time.Now().UTC().Truncate(time.Second), Machine: ThisMachine(),
		CGO: map[string]string{"forebay-lab": cgoSetting(self)},
	}}
}

var shellSafe = regexp.MustCompile(`^[\w@%+=:,./-]+$`)

// commandLine formats arguments so that a shell can run them again.
func commandLine(args []string) string {
	words := []string{filepath.Base(args[0])}
	for _, arg := range args[1:] {
		if !shellSafe.MatchString(arg) {
			arg = "'" + strings.ReplaceAll(arg, "'", `'\''`) + "'"
		}
		words = append(words, arg)
	}
	return strings.Join(words, " ")
}

// Commit returns the commit from which this program was built, or "unknown". It does not depend on
// the working directory.
func Commit() string {
	if version.Version != "dev" { // The linker or the go command has recorded a version.
		return version.Version
	}

	commit, dirty := "unknown", ""
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, s := range info.Settings {
			if s.Key == "vcs.revision" {
				commit = s.Value[:min(8, len(s.Value))]
			} else if s.Key == "vcs.modified" && s.Value == "true" {
				dirty = "-dirty"
			}
		}
	}
	return commit + dirty
}

// RecordVersion runs a command that prints a program's version, and stores the first line of its
// output in the manifest. It runs the command only once for each name.
func (r *Result) RecordVersion(ctx context.Context, name string, command ...string) {
	if r.Manifest.Versions == nil {
		r.Manifest.Versions = map[string]string{}
	}
	if r.Manifest.Versions[name] != "" {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()

	r.Manifest.Versions[name] = "unknown"
	if out, err := exec.CommandContext(ctx, command[0], command[1:]...).Output(); err == nil {
		r.Manifest.Versions[name], _, _ = strings.Cut(string(out), "\n")
	}
}

// RecordForebay stores the version and the cgo setting of a forebay binary in the manifest.
func (r *Result) RecordForebay(ctx context.Context, binary string) {
	r.RecordVersion(ctx, "forebay", binary, "--version")

	var info *debug.BuildInfo
	if path, err := exec.LookPath(binary); err == nil {
		info, _ = buildinfo.ReadFile(path) // A wrapper script has no such information.
	}
	r.Manifest.CGO["forebay"] = cgoSetting(info)
}

// cgoSetting returns the value of CGO_ENABLED in a build, or "unknown". info may be nil.
func cgoSetting(info *debug.BuildInfo) string {
	if info != nil {
		for _, s := range info.Settings {
			if s.Key == "CGO_ENABLED" {
				return s.Value
			}
		}
	}
	return "unknown"
}

// ThisMachine describes this machine, leaving unavailable fields empty.
func ThisMachine() Machine {
	kernel, _ := os.ReadFile("/proc/sys/kernel/osrelease")
	return Machine{
		CPU: procField("/proc/cpuinfo", "model name"), Cores: runtime.NumCPU(),
		Memory: procField("/proc/meminfo", "MemTotal"), Kernel: strings.TrimSpace(string(kernel)),
		Go: runtime.Version(),
	}
}

// procField returns the value of the first "name : value" line in a /proc file, or "".
func procField(path, name string) string {
	text, _ := os.ReadFile(path)
	for line := range strings.Lines(string(text)) {
		if k, v, ok := strings.Cut(line, ":"); ok && strings.TrimSpace(k) == name {
			return strings.TrimSpace(v)
		}
	}
	return ""
}
