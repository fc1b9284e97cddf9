package ufs

import "strings"

// Rank orders the files of a job's output. Other programs take a marker, which is any file above
// RankData, as a sign that its directory tree is complete. So a file must not appear in a store
// before the earlier files of lower ranks in that tree. Files of one rank have no order, and are
// written in parallel.
type Rank int

// The ranks, in the order in which they appear.
const (
	RankData       Rank = iota
	RankSummary         // a name that begins with "_", such as _metadata or _committed_7
	RankEmpty           // any other empty file, and the .metadata that follows PyTorch's __0_0.distcp
	RankCompletion      // a name such as _SUCCESS, DONE or table.done
	RankDirectory       // the new name of a renamed directory
)

// RankOf returns the rank of a file with the given name, which has no slashes.
func RankOf(name string, sizeBytes int64) Rank {
	lastWord := name[strings.LastIndexAny(name, "._")+1:]
	for _, word := range []string{"success", "done", "complete", "ready"} {
		if strings.EqualFold(lastWord, word) {
			return RankCompletion
		}
	}

	switch {
	case sizeBytes == 0 || name == ".metadata" || name == ".metadata.tmp":
		return RankEmpty
	case strings.HasPrefix(name, "_"):
		return RankSummary
	}
	return RankData
}
