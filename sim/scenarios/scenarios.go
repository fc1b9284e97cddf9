// Package scenarios embeds the simulator's built-in scenario files. Package scenario parses them.
package scenarios

import "embed"

// Files are the scenarios.
//
//go:embed *.yaml
var Files embed.FS
