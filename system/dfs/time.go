package dfs

import (
	"math"
	"time"
)

// Messages carry times as Unix nanoseconds in an int64, which spans the years 1677 to 2262.
var (
	MinTime = time.Unix(0, math.MinInt64).UTC()
	MaxTime = time.Unix(0, math.MaxInt64).UTC()
)

// ClampTime returns t, or the nearer of MinTime and MaxTime if t lies outside that range.
func ClampTime(t time.Time) time.Time {
	// Compare seconds first, because Before and After overflow for the largest values that
	// time.Unix accepts.
	switch seconds := t.Unix(); {
	case seconds < MinTime.Unix() || (seconds == MinTime.Unix() && t.Before(MinTime)):
		return MinTime
	case seconds > MaxTime.Unix() || (seconds == MaxTime.Unix() && t.After(MaxTime)):
		return MaxTime
	}
	return t
}

// UnixNanos returns t as Unix nanoseconds. Unlike time.Time.UnixNano it clamps instead of wrapping
// around. Use it for every time that a user, a program or an under store can choose.
func UnixNanos(t time.Time) int64 { return ClampTime(t).UnixNano() }
