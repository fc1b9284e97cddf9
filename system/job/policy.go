package job

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/forebay/forebay/system/access"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// maxHotReplicas bounds the workers that serve one hot file.
const maxHotReplicas = 100

// MaxPolicies bounds the rules: each file is compared with all of them.
const MaxPolicies = 100

// CheckPolicy refuses a rule that says nothing, or that no file could fit.
// It looks at the rule alone. Whether rules go together is for checkCircles, and whether the target of a move can be written for the master, which
// knows the mounts. All that it refuses is InvalidArgument, with the rule's name, and says what would be right.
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
			return refuse("%s and %s lie in each other: files would move again and again; name the directories that they leave, or another target", from, to)
		}
	}
	switch {
	case dfs.CheckName(p.Name) != nil:
		return refuse("want a short name, without a slash")
	case p.Pin == nil && p.Replicas == nil && p.Free == nil && p.Persist == nil && p.Expire == nil && p.HotReplicas == nil && p.MoveTo == "":
		return refuse("it does not say what shall become of the files: pin, replicas, hot replicas, free, persist, move or expire")
	case p.OlderNs < 0 || p.YoungerNs < 0 || p.UnreadNs < 0 || p.ReadNs < 0 || p.LargerBytes < 0 || p.SmallerBytes < 0 || p.GetReplicas() < 0 || p.GetReplicas() > maxReplicas:
		return refuse("a number is negative, or there are over %d replicas", maxReplicas)
	case p.GetHotReplicas() < 0 || p.GetHotReplicas() > maxHotReplicas || p.HotReads < 0:
		return refuse("want 0 to %d hot replicas, and no negative number of reads", maxHotReplicas)
	case p.HotReads > 0 && p.HotReplicas == nil:
		return refuse("reads of hot files mean nothing without hot replicas")
	case p.YoungerNs > 0 && p.OlderNs >= p.YoungerNs:
		return refuse("no file is older than %v and younger than %v", time.Duration(p.OlderNs), time.Duration(p.YoungerNs))
	case p.UnreadNs > 0 && p.UnreadNs < int64(access.Slack) || p.ReadNs > 0 && p.ReadNs < int64(access.Slack):
		return refuse("it is known to about a day when a file was last read: want a day or more")
	case p.ReadNs > 0 && p.UnreadNs >= p.ReadNs:
		return refuse("no file is unread for %v and read within %v", time.Duration(p.UnreadNs), time.Duration(p.ReadNs))
	case p.SmallerBytes > 0 && p.LargerBytes >= p.SmallerBytes:
		return refuse("no file is larger than %d and smaller than %d bytes", p.LargerBytes, p.SmallerBytes)
	case p.GetExpire() && (p.Pin != nil || p.Replicas != nil || p.Free != nil || p.Persist != nil || p.HotReplicas != nil || p.MoveTo != ""):
		return refuse("what expires is gone: nothing else can be said of it")
	case p.GetFree() && (p.GetPin() || p.GetReplicas() > 0):
		return refuse("files cannot be freed and kept in the cache: their copies would come and go for ever")
	}
	return nil
}

// MovedTo is where a policy's target has the content of the file at p: below the whole path, so that the files of several patterns do not
// meet there.
func MovedTo(target string, p dfs.Path) dfs.Path {
	return dfs.MustPath(target) + p // neither is the root (CheckPolicy)
}

// Judged is what rules look at of a file: if a policy has moved it (way is client.Archived), its content at the file's own path.
func Judged(s *dfs.FileStatus, way []*dfs.FileStatus) *dfs.FileStatus {
	if len(way) == 0 {
		return s
	}
	content := *way[len(way)-1]
	content.Path = s.Path
	return &content
}

// checkCircles refuses rules that would pass files on to each other for ever.
// A rule's files may be moved on by another one, and so on. From each rule that moves the search goes along those that its files may meet next; a way
// back to the first is a circle. Patterns that share a root pass for the same, so that a few sets are refused which would do no harm; none is
// accepted that would move files for ever.
func checkCircles(all []*proto.Policy) error {
	var moves []*proto.Policy
	for _, p := range all {
		if p.MoveTo != "" {
			moves = append(moves, p)
		}
	}
	// feeds tells whether q may be about files that p has moved. It knows patterns by their roots alone.
	feeds := func(p, q *proto.Policy) bool {
		from, _ := RootOf(p.Pattern) // CheckPolicy has read both
		next, _ := RootOf(q.Pattern)
		there, root := MovedTo(p.MoveTo, dfs.Path(from.Path)), dfs.Path(next.Path)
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
					return dfs.Errorf(dfs.InvalidArgument, "add policy", first.Name, "%s moves files to where they are moved on from, and in the end back: "+
						"name the directories that files leave for good", p.Name)
				case !seen[q.Name]:
					seen[q.Name], reached = true, append(reached, q)
				}
			}
		}
	}
	return nil
}

// Fits tells whether a file is one that a rule is about, and why not, or by what.
// Ages count from the file's modification time, and bounds themselves do not fit: a file of exactly 1 GiB is not larger than that. A file is unread
// since the last moment at which it may have been read; a status that does not tell of accesses fits no rule about reading. why is for people, and names the first thing that does not fit, or all that do.
func Fits(p *proto.Policy, s *dfs.FileStatus, now time.Time) (fits bool, why string) {
	if root, err := RootOf(p.Pattern); err != nil || !Takes(root, s.Path) {
		return false, "it does not match " + p.Pattern
	}
	age, unread := now.Sub(s.ModTime), now.Sub(s.AccessTime)-access.Slack
	asked := !s.AccessTime.IsZero()
	reasons := []string{"it matches " + p.Pattern}
	for _, c := range []struct {
		asked, holds bool
		text         string
	}{
		{p.OlderNs > 0, age > time.Duration(p.OlderNs), fmt.Sprintf("older than %v", time.Duration(p.OlderNs))},
		{p.YoungerNs > 0, age < time.Duration(p.YoungerNs), fmt.Sprintf("younger than %v", time.Duration(p.YoungerNs))},
		{p.UnreadNs > 0, asked && unread > time.Duration(p.UnreadNs), fmt.Sprintf("unread for %v", time.Duration(p.UnreadNs))},
		{p.ReadNs > 0, asked && unread < time.Duration(p.ReadNs), fmt.Sprintf("read within %v", time.Duration(p.ReadNs))},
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

// AsksForAccess tells whether a rule goes by when files were read: their statuses must tell that.
func AsksForAccess(p *proto.Policy) bool { return p.UnreadNs > 0 || p.ReadNs > 0 }

// AsksForAccess tells whether any policy does.
func (s *Scheduler) AsksForAccess() bool {
	return slices.ContainsFunc(s.policies.Policies, AsksForAccess)
}

// Says lists what a rule wants, in words.
// It is for tables and messages, and not to be read by programs: these have the fields themselves.
func Says(p *proto.Policy) string {
	var out []string
	for _, m := range []struct {
		set     *bool
		yes, no string
	}{
		{p.Pin, "pin", "unpin"}, {p.Free, "free", "leave cached"}, {p.Persist, "persist", "leave unpersisted"}, {p.Expire, "expire", "keep"},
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
	if p.HotReplicas != nil {
		out = append(out, fmt.Sprintf("%d replicas while hot", *p.HotReplicas))
	}
	if p.MoveTo != "" {
		out = append(out, "move to "+p.MoveTo)
	}
	return strings.Join(out, ", ")
}

// Decide is what all rules together want of a file: of each matter what the first rule says that fits. What one rule wants to keep in
// the cache another one does not free, and the other way round: whichever comes first has decided both.
// What comes back has no name and no pattern. Executors use it for each file of a round, the leader for hot files, and `forebay policy explain` for
// people: there is one judgement for all of them.
func Decide(all []*proto.Policy, s *dfs.FileStatus, now time.Time) *proto.Policy {
	want := &proto.Policy{}
	for _, p := range all {
		if fits, _ := Fits(p, s, now); !fits {
			continue
		}
		// To ask for copies is to refuse to free them, though the rule does not say so in words. The other way round a
		// pin or copies that a lower rule asks for are passed over once the file is to be freed.
		keeps := p.GetPin() || p.GetReplicas() > 0 // CheckPolicy: then it does not free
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
		// The rate goes with the number: that of another rule was meant for another number of workers.
		if want.HotReplicas == nil {
			want.HotReplicas, want.HotReads = p.HotReplicas, p.HotReads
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
