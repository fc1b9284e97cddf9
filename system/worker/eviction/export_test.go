package eviction

// NewOf is like New for the built-in policies, with keys that are easier to write in a test.
func NewOf[K comparable](name string) Policy[K] {
	switch New(name).(type) {
	case *Epoch[Key]:
		return NewEpoch[K]()
	case *S3FIFO[Key]:
		return NewS3FIFO[K]()
	case *LRU[Key]:
		return NewLRU[K]()
	case *Sieve[Key]:
		return NewSieve[K]()
	case *TinyLFU[Key]:
		return NewTinyLFU(hashOf[K]())
	}
	return nil
}

func (a *arena[K]) slotOf(key K) int32 {
	i, _ := a.find(key)
	return i
}
