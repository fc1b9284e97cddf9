package world

import "math/rand/v2"

// Stream returns a random source for a model outside this package. It depends only on the world's
// seed and on purpose, which must be unique.
func (w *World) Stream(purpose string) *rand.Rand { return w.stream("model: " + purpose) }
