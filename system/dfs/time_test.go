package dfs

import (
	"math"
	"testing"
	"time"
)

func TestUnixNanosClamps(t *testing.T) {
	for _, c := range []struct {
		in   time.Time
		want int64
	}{
		{time.Unix(0, 0), 0},
		{time.Unix(-1, 5), -999_999_995},
		{MaxTime, math.MaxInt64},
		{MaxTime.Add(1), math.MaxInt64},
		{MaxTime.Add(-1), math.MaxInt64 - 1},
		{MinTime.Add(-1), math.MinInt64},
		{MinTime.Add(1), math.MinInt64 + 1},
		{time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC), math.MaxInt64},
		{time.Date(1601, 1, 1, 0, 0, 0, 0, time.UTC), math.MinInt64},
		{time.Unix(math.MaxInt64, 0), math.MaxInt64},
		{time.Unix(math.MinInt64, 0), math.MinInt64},
	} {
		if got := UnixNanos(c.in); got != c.want {
			t.Errorf("UnixNanos(%d s) = %d, want %d", c.in.Unix(), got, c.want)
		}
	}
}
