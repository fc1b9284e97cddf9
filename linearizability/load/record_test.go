//go:build e2e

package load

import (
	"bytes"
	"slices"
	"strings"
	"testing"
)

// TestDescribeContent checks that whole records are named, and that any other bytes are noticed.
func TestDescribeContent(t *testing.T) {
	first, second := encodeRecord("1.1", 640), encodeRecord("2.1", 640)
	if got := describeContent(slices.Concat(first, second)); got != "1.1+2.1" {
		t.Errorf("two records: %s", got)
	}

	for name, data := range map[string][]byte{
		"a mixture":      slices.Concat(first[:320], second[320:]),
		"a short read":   first[:576],
		"trailing zeros": slices.Concat(first, make([]byte, 64)),
	} {
		if got := describeContent(data); !strings.Contains(got, "damaged") {
			t.Errorf("%s: %s", name, got)
		}
	}
}

// FuzzDescribeContent checks that only a record's own bytes are taken for it.
func FuzzDescribeContent(f *testing.F) {
	record := encodeRecord("1.1", recordUnitBytes)
	f.Add(record)
	f.Add([]byte("1.1 -5\n"))
	f.Add([]byte("1.1 99999999999\n"))
	f.Fuzz(func(t *testing.T, data []byte) {
		if describeContent(data) == "1.1" && !bytes.Equal(data, encodeRecord("1.1", len(data))) {
			t.Errorf("%q is taken for a record", data)
		}
	})
}
