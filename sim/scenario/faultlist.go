package scenario

import (
	"fmt"
	"slices"
	"strings"
)

// ParseFaults parses a --faults flag: "all", "none", or a comma-separated list of fault kinds. It
// returns nil for "all". The result is sorted and deduplicated, because the order determines which
// scenario a seed generates.
func ParseFaults(text string) ([]string, error) {
	switch text {
	case "all":
		return nil, nil
	case "none":
		return []string{}, nil
	}
	kinds := strings.Split(text, ",")
	for _, kind := range kinds {
		if !slices.Contains(faultNames(), kind) {
			return nil, fmt.Errorf("faults: unknown kind %q: want all, none, or some of %s", kind, strings.Join(faultNames(), ", "))
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(kinds))), nil
}
