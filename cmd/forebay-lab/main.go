// Command forebay-lab runs Forebay's demos, benchmarks, fault-injection tests and simulator.
package main

import "github.com/forebay/forebay/cmd/forebay-lab/lab"

func main() { lab.Main() }
