package ufs

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
)

// Nested is implemented by stores whose root is a directory of a larger file system.
type Nested interface {
	// Ancestors returns the permissions of the directories above the store's root.
	Ancestors(ctx context.Context) ([]Entry, error)
}

// Enclosed wraps a Nested store, so that its root admits no user whom a directory above it keeps
// out. It changes only what Stat reports. It returns any other store unchanged.
func Enclosed(s Store) Store {
	if !Supports[Nested](s) {
		return s
	}
	return enclosed{s}
}

type enclosed struct{ Store }

func (e enclosed) Unwrap() Store { return e.Store }

// Stat implements Store.
func (e enclosed) Stat(ctx context.Context, path string) (Entry, error) {
	root, err := e.Store.Stat(ctx, path)
	if err != nil || path != "" {
		return root, err
	}

	nested, _ := As[Nested](e.Store)
	ancestors, err := nested.Ancestors(ctx)
	if err != nil {
		return Entry{}, err
	}

	for _, ancestor := range ancestors {
		root.limitTo(ancestor)
	}
	return root, nil
}

// limitTo takes all access to e from each class of users of which some may be unable to search
// ancestor.
func (e *Entry) limitTo(ancestor Entry) {
	list, _ := dfs.ParseACL(ancestor.ACL) // nil if there is none
	mode := list.Plain(ancestor.Mode)
	if mode&0o011 == 0o011 {
		return
	}

	groupPasses := mode&0o010 != 0 && e.Group == ancestor.Group
	e.Mode &^= 0o007
	if !groupPasses || e.ACL != "" { // The group's bits also apply to the names in an ACL.
		e.Mode &^= 0o070
	}
	if !groupPasses && e.Owner != ancestor.Owner {
		e.Owner = "root"
	}

	if own, err := dfs.ParseACL(e.ACL); err == nil {
		e.ACL = own.WithMode(e.Mode).String()
	}
}
