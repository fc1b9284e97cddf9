package mountreads

import (
	"bytes"
	"slices"
	"testing"
)

// TestVerify checks that only the whole content of a recent version of the right file passes.
func TestVerify(t *testing.T) {
	old := version{3, 199, 10000}.encode(nil)
	short := version{3, 200, 3001}.encode(nil)
	long := version{3, 201, 10000}.encode(nil)

	for name, c := range map[string]struct {
		data []byte
		want string
	}{
		"acknowledged":  {short, ""},
		"newer":         {long, ""},
		"one cell":      {version{3, 200, cellBytes}.encode(nil), ""},
		"large":         {version{3, 1 << 20, 5<<20 + 1}.encode(nil), ""},
		"older":         {old, oldVersion},
		"another file":  {version{4, 200, 100}.encode(nil), wrongFile},
		"empty":         {nil, wrongLength},
		"cut short":     {long[:9999], wrongLength},
		"old tail":      {slices.Concat(short, old[3001:]), wrongLength},
		"padded":        {slices.Concat(short, make([]byte, 6999)), zeros},
		"hole":          {slices.Concat(long[:4096], make([]byte, 4096), long[8192:]), zeros},
		"only zeros":    {make([]byte, 100), zeros},
		"two versions":  {slices.Concat(long[:4096], old[4096:]), mixture},
		"shifted cells": {slices.Concat(long[:120], long[:9880]), mixture},
	} {
		got := ""
		if _, wrong := new(verifier).verify(c.data, 3, 200); wrong != nil {
			got = wrong.kind
		}
		if got != c.want {
			t.Errorf("%s: violation %q, want %q", name, got, c.want)
		}
	}
}

// TestEveryByteCounts checks that a content has no zeros, and that each of its bytes is verified.
func TestEveryByteCounts(t *testing.T) {
	data := version{0, 1, 100}.encode(nil)
	if bytes.Contains(data, []byte{0}) {
		t.Errorf("the content has a zero byte: %x", data)
	}

	for i := range data {
		damaged := slices.Clone(data)
		damaged[i] ^= 1
		if _, wrong := new(verifier).verify(damaged, 0, 0); wrong == nil {
			t.Errorf("a change of byte %d passes", i)
		}
	}
}
