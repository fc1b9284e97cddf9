package objectstore

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// wholeCopy is the content of a writer whose commit is a conditional copy of another object.
type wholeCopy struct {
	source     Object
	properties dfs.Properties // set by completeCopy
}

// copyWhole makes the writer, which is empty, a wholeCopy of e, if the server allows that.
func (w *writer) copyWhole(e ufs.Extent) (bool, error) {
	if _, ok := w.s.bucket().(PropertyCopier); !ok || e.Length == ufs.SymlinkObjectBytes {
		return false, nil
	}
	if copies, err := w.s.copiesWhole(w.ctx, e.Length); !copies {
		return false, err
	}

	source, err := w.s.objectOf(w.ctx, e)
	if err != nil {
		return false, err
	}
	w.copied, w.size, w.sealed = &wholeCopy{source: source}, e.Length, true
	return true, nil
}

// commit returns the commit of the copy. The caller sets its key.
func (o *wholeCopy) commit(s *Store) *commit {
	c := &commit{s: s}
	c.isOwn = func(ctx context.Context, target Object) (bool, error) { return s.sameContent(ctx, o.source, target) }
	c.send = func(ctx context.Context, condition ufs.Condition) (string, error) {
		version, err := s.bucket().(PropertyCopier).CopyAs(ctx, o.source, c.key, o.properties, condition)
		if err == nil {
			return version, nil
		}
		if kind, _ := Classify(s.bucket(), err); kind != dfs.Conflict && kind != dfs.NotFound {
			return "", err
		}

		// The server does not say which of the request's two conditions has failed.
		now, _, headErr := s.find(ctx, opCopyFrom, o.source.Key)
		if headErr == nil && now.Version != o.source.Version && c.key != o.source.Key {
			return "", withCause(errSourceChanged(s.path(o.source.Key)), ufs.ErrCannotMove)
		}
		return "", err
	}
	return c
}

// completeCopy is like completeBody.
func (w *writer) completeCopy(ctx context.Context, name string, c ufs.Condition) (err error) {
	if !w.commit.uncertain {
		w.copied.properties, _, err = w.propertiesAt(ctx, name, c)
	}
	return err
}
