// Package option implements the option types of package client. Each interface here marks the
// options that one kind of call accepts.
package option

import "github.com/forebay/forebay/system/client/internal/blockio"

// Any is an option of any call.
type Any interface{ apply(*blockio.Options) }

// Apply returns the settings o, changed by each of opts in order.
func Apply[T Any](o blockio.Options, opts []T) blockio.Options {
	for _, opt := range opts {
		opt.apply(&o)
	}

	return o
}

// The kinds of calls.
type (
	// Stat marks the options of client.Client.Stat.
	Stat interface {
		Any
		stat()
	}
	// List marks the options of client.Client.List.
	List interface {
		Any
		list()
	}
	// Open marks the options of client.Client.Open.
	Open interface {
		Any
		open()
	}
	// ReadFiles marks the options of client.Client.ReadFiles.
	ReadFiles interface {
		Any
		readFiles()
	}
	// Create marks the options of client.Client.Create.
	Create interface {
		Any
		create()
	}
	// Mkdir marks the options of client.Client.Mkdir.
	Mkdir interface {
		Any
		mkdir()
	}
	// Symlink marks the options of client.Client.Symlink.
	Symlink interface {
		Any
		symlink()
	}
	// Rename marks the options of client.Client.Rename.
	Rename interface {
		Any
		rename()
	}
)

// Func implements all of the interfaces. The result type of the function that returns a Func
// decides which calls accept it.
type Func func(*blockio.Options)

func (f Func) apply(o *blockio.Options) { f(o) }

func (Func) stat()      {}
func (Func) list()      {}
func (Func) open()      {}
func (Func) readFiles() {}
func (Func) create()    {}
func (Func) mkdir()     {}
func (Func) symlink()   {}
func (Func) rename()    {}
