// Package registry maps names to the implementations of an interface. Packages eviction and
// placement use it, so that a program that imports Forebay can add policies of its own.
package registry

import (
	"fmt"
	"regexp"
	"slices"
	"sync"
)

// Registry holds values by name. The first value is the default. The zero Registry is empty, and is
// safe for concurrent use.
type Registry[T any] struct {
	mu     sync.RWMutex
	names  []string
	values []T
}

var validName = regexp.MustCompile(`^[a-z][a-z0-9.-]{0,63}$`)

// Register adds a value. It panics if the name is taken or malformed.
func (r *Registry[T]) Register(name string, value T) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !validName.MatchString(name) || slices.Contains(r.names, name) {
		panic(fmt.Sprintf("register the policy %q: want a name that matches %v and is not one of %v",
			name, validName, r.names))
	}
	r.names, r.values = append(r.names, name), append(r.values, value)
}

// Lookup returns the named value, or the default if name is empty.
func (r *Registry[T]) Lookup(name string) (value T, ok bool) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	for i := range r.names {
		if name == "" || name == r.names[i] {
			return r.values[i], true
		}
	}
	return value, false
}

// Names returns the names in the order of their registration.
func (r *Registry[T]) Names() []string {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return slices.Clone(r.names)
}
