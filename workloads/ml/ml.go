// Package ml holds training scripts for the real PyTorch and TensorFlow. The experiment
// "applications" runs them on a mount and directly on a store.
package ml

import "embed"

// Scripts holds the Python files of this directory.
//
//go:embed *.py
var Scripts embed.FS
