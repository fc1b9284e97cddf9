package user

import (
	"maps"
	"math/rand/v2"
	"slices"
)

// turn is the next turn of one kind of operation.
//
// Each kind has a clock that advances by exponentially distributed steps, whose mean is the inverse
// of the kind's weight, and the kind with the earliest clock runs next. That is equivalent to a
// weighted random choice, but a new kind only inserts its own turns among those of the others.
type turn struct {
	name   string
	weight float64
	at     float64
	steps  *rand.Rand
}

func (t *turn) advance() { t.at += t.steps.ExpFloat64() / t.weight }

// NextOperation chooses the next operation from the mix of the user's group.
func (u *User) NextOperation() string {
	if u.turns == nil {
		u.turns = u.firstTurns()
	}

	next := &u.turns[0]
	for i := range u.turns {
		if u.turns[i].at < next.at {
			next = &u.turns[i]
		}
	}

	next.advance()
	return next.name
}

// UseStreamOf sets Rand to the stream of a kind of operation.
func (u *User) UseStreamOf(operation string) { u.Rand = u.streams.Of("operation " + operation) }

func (u *User) firstTurns() (turns []turn) {
	for _, name := range slices.Sorted(maps.Keys(u.Group.Mix)) {
		if weight := u.Group.Mix[name]; weight > 0 {
			t := turn{name: name, weight: float64(weight), steps: u.streams.Of("turns of " + name)}
			t.advance()
			turns = append(turns, t)
		}
	}
	return turns
}
