package main

import (
	"errors"
	"fmt"
	"math"
	"strings"
	"text/template"

	"github.com/forebay/forebay/bench/harness"
)

// functions holds what expressions can call besides the methods of harness.Numbers.
var functions = template.FuncMap{"percent": percent, "anomalies": anomalies}

// percent returns part as a whole percentage of whole.
func percent(part, whole harness.Number) harness.Number {
	return harness.Number(math.Round(100 * float64(part/whole)))
}

// anomalies returns the cells of a system's row in the table of anomalies.
func anomalies(n harness.Numbers, system string) (string, error) {
	var cells []string
	var failed error
	for _, pair := range []string{"two mounts", "mount and direct writer"} {
		value := func(metric string) harness.Number {
			v, err := n.Median(pair, system, 0, metric)
			failed = errors.Join(failed, err)
			return v
		}

		delay := value("delay_s")
		switch {
		case value("not_visible") > 0: // A change did not appear within the wait.
			cells = append(cells, fmt.Sprintf("over %.0f", math.Floor(float64(delay))))
		case delay == 0:
			cells = append(cells, "0")
		default:
			cells = append(cells, fmt.Sprintf("%.1f", delay))
		}

		for _, metric := range []string{
			"stale_reads", "torn_reads", "lost_writes", "vanished_files", "two_winners", "checked",
		} {
			cells = append(cells, value(metric).String())
		}
	}
	return strings.Join(cells, " & "), failed
}
