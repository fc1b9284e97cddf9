package job

import (
	"fmt"
	"strings"
	"time"

	"github.com/forebay/forebay/system/access"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// MaxPolicies bounds the number of policies, because each file is compared with all of them.
const MaxPolicies = 100

// CheckPolicy returns InvalidArgument if a policy has no action, contradicts itself or can match no
// file. Cycles among policies are found by checkCycles, and the master validates move targets.
func CheckPolicy(p *proto.Policy) error {
	const op = "add policy"
	refuse := func(format string, args ...any) error {
		return dfs.Errorf(dfs.InvalidArgument, op, p.GetName(), format, args...)
	}
	root, err := RootOf(p.GetPattern())
	if err != nil {
		return dfs.Wrap(err, op, p.GetName())
	}

	if p.MoveTo != "" {
		to, err := dfs.ParsePath(p.MoveTo)
		if err != nil {
			return dfs.Wrap(err, op, p.Name)
		}
		if from := dfs.Path(root.Path); from.Contains(to) || to.Contains(from) {
			return refuse(
				"%s and %s overlap, so files would be moved repeatedly: narrow the pattern or choose another target",
				from, to)
		}
	}

	switch {
	case dfs.CheckName(p.Name) != nil:
		return refuse("want a short name, without a slash")
	case p.Pin == nil && p.Replicas == nil && p.Free == nil && p.Persist == nil && p.Expire == nil && p.MoveTo == "":
		return refuse("it has no action: use pin, replicas, free, persist, move or expire")
	case p.OlderNs < 0 || p.YoungerNs < 0 || p.UnreadNs < 0 || p.ReadNs < 0 || p.LargerBytes < 0 ||
		p.SmallerBytes < 0 || p.GetReplicas() < 0 || p.GetReplicas() > maxReplicas:
		return refuse("a number is negative, or there are over %d replicas", maxReplicas)
	case p.YoungerNs > 0 && p.OlderNs >= p.YoungerNs:
		return refuse("no file is older than %v and younger than %v",
			time.Duration(p.OlderNs), time.Duration(p.YoungerNs))
	case (p.UnreadNs > 0 && p.UnreadNs < int64(access.Slack)) || (p.ReadNs > 0 && p.ReadNs < int64(access.Slack)):
		return refuse("access times are accurate only to a day: want a day or more")
	case p.ReadNs > 0 && p.UnreadNs >= p.ReadNs:
		return refuse("no file is unread for %v and read within %v", time.Duration(p.UnreadNs), time.Duration(p.ReadNs))
	case p.SmallerBytes > 0 && p.LargerBytes >= p.SmallerBytes:
		return refuse("no file is larger than %d and smaller than %d bytes", p.LargerBytes, p.SmallerBytes)
	case p.GetExpire() &&
		(p.Pin != nil || p.Replicas != nil || p.Free != nil || p.Persist != nil || p.MoveTo != ""):
		return refuse("expire cannot be combined with other actions")
	case p.GetFree() && (p.GetPin() || p.GetReplicas() > 0):
		return refuse("free cannot be combined with pin or replicas")
	}
	return nil
}

// MovedPath returns where a policy with the given target moves the file at p. It appends the whole
// path, so files from different patterns do not collide.
func MovedPath(target string, p dfs.Path) dfs.Path {
	// CheckPolicy ensures that neither target nor p is "/", so plain concatenation is safe.
	return dfs.MustPath(target) + p
}

// checkCycles rejects a set of policies that could move files in a loop. It compares only the
// literal directory prefixes of the patterns, so it may also reject a harmless set.
func checkCycles(all []*proto.Policy) error {
	var moves []*proto.Policy
	for _, p := range all {
		if p.MoveTo != "" {
			moves = append(moves, p)
		}
	}

	// feeds reports whether q may match files that p has moved.
	feeds := func(p, q *proto.Policy) bool {
		from, _ := RootOf(p.Pattern) // CheckPolicy has validated both patterns.
		next, _ := RootOf(q.Pattern)
		there := MovedPath(p.MoveTo, dfs.Path(from.Path))
		root := dfs.Path(next.Path)
		return there.Contains(root) || root.Contains(there)
	}

	for _, first := range moves {
		seen, reached := map[string]bool{}, []*proto.Policy{first}
		for len(reached) > 0 {
			p := reached[0]
			reached = reached[1:]
			for _, q := range moves {
				switch {
				case !feeds(p, q):
				case q == first:
					return dfs.Errorf(dfs.InvalidArgument, "add policy", first.Name,
						"%s would move files back into this policy's pattern, "+
							"creating a loop: narrow the patterns or change a target", p.Name)
				case !seen[q.Name]:
					seen[q.Name], reached = true, append(reached, q)
				}
			}
		}
	}
	return nil
}

// Matches reports whether a file satisfies a policy's pattern and conditions. The result why names
// the first condition that fails or, on a match, all conditions.
//
// Comparisons are strict, and ages count from the modification time. Conditions on reads are false
// for a status without an access time. Access times may lag by access.Slack, so those conditions
// assume the latest time at which the file may have been read.
func Matches(p *proto.Policy, s *dfs.FileStatus, now time.Time) (fits bool, why string) {
	if root, err := RootOf(p.Pattern); err != nil || !Includes(root, s.Path) {
		return false, "it does not match " + p.Pattern
	}

	age := now.Sub(s.ModTime)
	unread := now.Sub(s.AccessTime) - access.Slack
	asked := !s.AccessTime.IsZero()
	reasons := []string{"it matches " + p.Pattern}
	for _, c := range []struct {
		asked, holds bool
		text         string
	}{
		{p.OlderNs > 0, age > time.Duration(p.OlderNs), fmt.Sprintf("older than %v", time.Duration(p.OlderNs))},
		{p.YoungerNs > 0, age < time.Duration(p.YoungerNs), fmt.Sprintf("younger than %v", time.Duration(p.YoungerNs))},
		{p.UnreadNs > 0, asked && unread > time.Duration(p.UnreadNs),
			fmt.Sprintf("unread for %v", time.Duration(p.UnreadNs))},
		{p.ReadNs > 0, asked && unread < time.Duration(p.ReadNs),
			fmt.Sprintf("read within %v", time.Duration(p.ReadNs))},
		{p.LargerBytes > 0, s.Length > p.LargerBytes, fmt.Sprintf("larger than %d bytes", p.LargerBytes)},
		{p.SmallerBytes > 0, s.Length < p.SmallerBytes, fmt.Sprintf("smaller than %d bytes", p.SmallerBytes)},
	} {
		if c.asked && !c.holds {
			return false, "it is not " + c.text
		}
		if c.asked {
			reasons = append(reasons, c.text)
		}
	}
	return true, strings.Join(reasons, ", ")
}

// NeedsAccessTime reports whether a policy has a condition on reads.
func NeedsAccessTime(p *proto.Policy) bool { return p.UnreadNs > 0 || p.ReadNs > 0 }

// RemovesOrMoves reports whether a policy, which may be nil, takes files away from their paths.
func RemovesOrMoves(p *proto.Policy) bool { return p.GetExpire() || p.GetMoveTo() != "" }

// PolicyNamed returns the policy with the given name, or nil.
func PolicyNamed(all []*proto.Policy, name string) *proto.Policy {
	for _, p := range all {
		if p.Name == name {
			return p
		}
	}
	return nil
}

// DescribeActions lists a policy's actions for display.
func DescribeActions(p *proto.Policy) string {
	var out []string
	for _, m := range []struct {
		set     *bool
		yes, no string
	}{
		{p.Pin, "pin", "unpin"}, {p.Free, "free", "leave cached"}, {p.Persist, "persist", "leave unpersisted"},
		{p.Expire, "expire", "keep"},
	} {
		switch {
		case m.set == nil:
		case *m.set:
			out = append(out, m.yes)
		default:
			out = append(out, m.no)
		}
	}

	if p.Replicas != nil {
		out = append(out, fmt.Sprintf("%d replicas", *p.Replicas))
	}
	if p.MoveTo != "" {
		out = append(out, "move to "+p.MoveTo)
	}
	if p.Held {
		out = append(out, "held for review")
	}
	return strings.Join(out, ", ")
}

// Decide returns the combined actions of all policies for a file. For each action, the first
// matching policy that sets the action wins. Freeing a file conflicts with pinning it or requiring
// replicas, so whichever an earlier policy asks for overrides the other.
func Decide(all []*proto.Policy, s *dfs.FileStatus, now time.Time) *proto.Policy {
	want := &proto.Policy{}
	for _, p := range all {
		if fits, _ := Matches(p, s, now); !fits {
			continue
		}

		// Pinning or requesting replicas implies free=false.
		keeps := p.GetPin() || p.GetReplicas() > 0 // CheckPolicy ensures that p does not also free.
		if want.Free == nil {
			want.Free = p.Free
			if keeps {
				want.Free = new(false)
			}
		}

		if want.Pin == nil && !(p.GetPin() && want.GetFree()) {
			want.Pin = p.Pin
		}
		if want.Replicas == nil && !(p.GetReplicas() > 0 && want.GetFree()) {
			want.Replicas = p.Replicas
		}

		if want.MoveTo == "" {
			want.MoveTo = p.MoveTo
		}
		if want.Persist == nil {
			want.Persist = p.Persist
		}
		if want.Expire == nil {
			want.Expire = p.Expire
		}
	}
	return want
}

// clockSlack is how far the clocks of masters and workers may differ for MayNeedEnforcing.
const clockSlack = 5 * time.Minute

// MayNeedEnforcing reports whether the policies may ask for anything in the tree with the usage u,
// given that they were enforced at the time since. That is so if a file has changed, or may have
// reached an age that a policy names. Reads change no inode, so it is always so for a policy that
// frees cached data or has a condition on reads.
func MayNeedEnforcing(all []*proto.Policy, u *proto.Usage, since, now time.Time) bool {
	since, now = since.Add(-clockSlack), now.Add(clockSlack)
	if u.Changed >= since.Unix() {
		return true
	}

	for _, p := range all {
		root, _ := RootOf(p.Pattern) // CheckPolicy has validated the pattern.
		if !MayContain(root, dfs.Path(u.Path)) {
			continue
		}

		if p.GetFree() || NeedsAccessTime(p) {
			return true
		}

		for _, age := range []time.Duration{time.Duration(p.OlderNs), time.Duration(p.YoungerNs)} {
			if age > 0 && u.Newest >= since.Add(-age).Unix() && u.Oldest <= now.Add(-age).Unix() {
				return true
			}
		}
	}
	return false
}
