package admin

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
)

// CheckBuild returns nil if it is the turn of a server with the given build to be upgraded: a
// majority of the masters respond, and each of those runs that build or a later release. Otherwise
// it returns Unavailable.
func (m *Masters) CheckBuild(ctx context.Context, build string) error {
	return checkBuild(m.reports(ctx, &pb.ReportRequest{}), build)
}

func checkBuild(reports []masterReport, build string) error {
	const op = "wait for the masters"
	failure := error(errNoMasters)
	responded := 0
	for _, r := range reports {
		switch {
		case r.err != nil:
			failure = r.err
		case r.report.Version == build, isLaterRelease(r.report.Version, build):
			responded++
		default:
			return dfs.Errorf(dfs.Unavailable, op, "", "%s still runs %s: upgrade it to %s",
				r.address, r.report.Version, build)
		}
	}

	if responded <= len(reports)/2 {
		return dfs.Errorf(dfs.Unavailable, op, "", "only %d of %d respond: %v", responded, len(reports), failure)
	}
	return nil
}

// CheckSettled returns nil if all masters respond and run one build. It returns Conflict if their
// builds differ, as during an upgrade, and otherwise the error of one that does not respond.
func (m *Masters) CheckSettled(ctx context.Context) error {
	return checkSettled(m.reports(ctx, &pb.ReportRequest{}))
}

func checkSettled(reports []masterReport) (failure error) {
	var builds []string
	for _, r := range reports {
		if r.err != nil {
			failure = r.err
		} else if !slices.Contains(builds, r.report.Version) {
			builds = append(builds, r.report.Version)
		}
	}

	if len(builds) > 1 {
		return dfs.Errorf(dfs.Conflict, "wait for the masters", "",
			"they run the builds %q: finish the upgrade", builds)
	}
	return failure
}

// isLaterRelease reports whether a and b are both releases, and a is the later one.
func isLaterRelease(a, b string) bool {
	earlier := parseRelease(b)
	return earlier != nil && slices.Compare(parseRelease(a), earlier) > 0
}

// parseRelease returns the numbers of a build such as "v1.2.3", or nil if the build is no release.
func parseRelease(build string) []int {
	n := make([]int, 3)
	if _, err := fmt.Sscanf(strings.TrimPrefix(build, "v"), "%d.%d.%d\n", &n[0], &n[1], &n[2]); err != nil {
		return nil
	}
	return n
}
