package recovery

import (
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

// recoveredTexts simulates a crash of s and returns the surviving records. It recovers twice, with
// an empty transaction in between, to verify that rolled-back records do not reappear.
func recoveredTexts(t *testing.T, s *State) (all []string) {
	t.Helper()
	first := New(slices.Clone(s.memory))
	_, err := first.Recover()
	ok(t, err)
	first.Begin()
	first.Commit()
	next := New(first.memory)
	found, err := next.Recover()
	ok(t, err)

	found.Each(KindNode, func(_ Slot, c *Codec) {
		var text string
		c.Text(&text)
		all = append(all, text)
	})

	ok(t, found.Err())
	slices.Sort(all)
	return all
}

// TestTransactionsAreAtomic checks that a crash at any step of a transaction leaves the previous
// records, and that slots are reused.
func TestTransactionsAreAtomic(t *testing.T) {
	s, rng := New(make([]byte, 32<<10)), rand.New(rand.NewPCG(1, 2))
	var slots [12]Slot
	var model [12]string
	var want []string
	for change := range 2000 {
		s.Begin()
		for range 1 + rng.IntN(3) {
			i := rng.IntN(len(slots))
			model[i] = ""
			if rng.IntN(4) == 0 {
				s.Delete(&slots[i])
			} else {
				model[i] = strings.Repeat(string(rune('a'+change%26)), 1+rng.IntN(300))
				s.Put(&slots[i], KindNode, func(c *Codec) { c.Text(&model[i]) })
			}

			if got := recoveredTexts(t, s); !slices.Equal(got, want) {
				t.Fatalf("within change %d: %q, want %q", change, got, want)
			}
		}

		s.Commit()
		want = slices.DeleteFunc(slices.Sorted(slices.Values(model[:])), func(s string) bool { return s == "" })
	}
}

// TestInvalidState checks that a full, damaged or incompatible state is rejected.
func TestInvalidState(t *testing.T) {
	add := func(s *State) (slot Slot) {
		s.Save(&slot, KindInit, func(*Codec) {})
		return slot
	}
	for name, damage := range map[string]func(*State){
		"full": func(s *State) {
			calls := 0
			s.OnInvalid = func() { calls++ }
			for range 100 {
				add(s)
			}
			if calls != 1 {
				t.Errorf("OnInvalid was called %d times, want 1", calls)
			}
		},
		"another release":   func(s *State) { s.header.format.Add(1) },
		"slot without size": func(s *State) { s.at(add(s)).sizeLog = 0 },
		"oversized slot":    func(s *State) { s.at(add(s)).sizeLog = 20 },
		"oversized record":  func(s *State) { s.at(add(s)).length = 100 },
		"malformed record":  func(s *State) { s.at(add(s)).kind = KindFileHandle },
	} {
		s := New(make([]byte, 1<<10))
		damage(s)
		records, err := New(s.memory).Recover()
		if err == nil {
			records.Each(KindFileHandle, func(_ Slot, c *Codec) { Int(c, new(int)) })
			err = records.Err()
		}
		if !errors.Is(err, ErrInvalid) {
			t.Errorf("%s: %v, want ErrInvalid", name, err)
		}
	}
}

func ok(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}
