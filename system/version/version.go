// Package version identifies the build of the running program.
package version

import "runtime/debug"

// Version names the build. The linker sets it for releases and for make. Otherwise it is the
// version that the go command recorded, as go install does, or "dev".
var Version = "dev"

func init() {
	if info, ok := debug.ReadBuildInfo(); ok && Version == "dev" {
		Version = moduleVersion(info)
	}
}

// moduleVersion returns the version of Forebay's module in a build, or "dev". Forebay is not the
// main module of a program that adds its own policies.
func moduleVersion(info *debug.BuildInfo) string {
	for _, m := range append([]*debug.Module{&info.Main}, info.Deps...) {
		if m.Path == "github.com/forebay/forebay" && m.Replace == nil && m.Version != "" && m.Version != "(devel)" {
			return m.Version
		}
	}
	return "dev"
}
