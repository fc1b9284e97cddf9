// Package ml holds training scripts for the real PyTorch and TensorFlow. The experiment
// "applications" runs them to check that the generators' results carry over to real input pipelines.
package ml

import "embed"

// Scripts holds the Python files of this directory.
//
//go:embed *.py
var Scripts embed.FS
