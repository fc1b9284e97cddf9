package remote

import (
	"cmp"
	"slices"

	"github.com/forebay/forebay/bench/record"
)

// Note adds a line to the results for each measurement, with its throughput relative to the
// baseline (a bare gRPC stream) and its CPU time per gigabyte. It computes the ratio for each run
// and then takes the median, so that changes in machine speed cancel out.
func Note(rec *record.Recorder) {
	bare := rec.Runs(bareStream)
	for _, name := range []string{bareStream, checksummedStream, workerStream, wholeFile, localFile, localTogether} {
		var ratios, server, client []float64
		for i, row := range rec.Runs(name) {
			gigabytes := float64(row.Bytes) / 1e9
			ratios = append(ratios, row.Rate()/bare[i].Rate())
			server, client = append(server, row.ServerCPU.Seconds()/gigabytes),
				append(client, row.ClientCPU.Seconds()/gigabytes)
		}
		if len(ratios) > 0 {
			rec.Note("%s: %.2f of the bare stream; CPU seconds per GB: %.2f at the server, %.2f at the client",
				name, median(ratios), median(server), median(client))
		}
	}
}

func median(values []float64) float64 {
	sorted := slices.SortedFunc(slices.Values(values), cmp.Compare)
	return sorted[len(sorted)/2]
}
