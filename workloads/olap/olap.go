// Package olap holds a Spark program with tables and queries in the style of TPC-H. The experiment
// "olap" measures it, and `make test-spark` checks its results.
package olap

import _ "embed" // for Script

// Script is the text of tpch.py.
//
//go:embed tpch.py
var Script []byte
