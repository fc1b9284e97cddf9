package handover

import (
	"math"
	"testing"

	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/worker/blockstore"
)

// TestCheckRanges checks that an offer cannot reserve space for more than a part of one block.
func TestCheckRanges(t *testing.T) {
	const block = 1 << 30
	ref := &blockstore.Ref{Length: block + 10, BlockSize: block}
	for what, ranges := range map[string][]*proto.Range{
		"none":           nil,
		"absent":         {nil},
		"negative":       {{Offset: -1, Length: 2}},
		"overflowing":    {{Offset: math.MaxInt64, Length: 2}},
		"beyond the end": {{Offset: block, Length: 11}},
		"across blocks":  {{Offset: block - 1, Length: 2}},
		"in two blocks":  {{Length: 1}, {Offset: block, Length: 1}},
		"too long":       {{Length: maxBlockBytes}, {Offset: maxBlockBytes, Length: 1}},
	} {
		if checkRanges(ref, ranges) == nil {
			t.Errorf("%s: accepted", what)
		}
	}

	if err := checkRanges(ref, []*proto.Range{{Offset: block, Length: 10}}); err != nil {
		t.Error(err)
	}
}
