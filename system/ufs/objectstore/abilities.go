package objectstore

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/ufs"
)

// abilities is what a store knows about its server, apart from the conditions on writes. It starts
// from Config. What a server would ignore silently is tested with hidden objects when it is first
// needed, and what it refuses is learned from the refusal.
type abilities struct {
	testing *host.Mutex // admits one test at a time
	// testKeys are the keys of the hidden objects. They do not change, so that no more remain if
	// deletes are denied.
	testKeys [2]string

	checksCopyTargets tested[bool]
	moves             tested[bool]
	encryption        tested[dfs.Storage]

	rewrittenBytes atomic.Int64 // by renames and copies; see maxUntestedRewriteBytes
	encrypts       atomic.Bool  // new objects are encrypted although their requests do not ask for it
	copiedPart     atomic.Bool  // a part has been copied
	noPartCopies   atomic.Bool
	equalParts     atomic.Bool
}

func (s *Store) initAbilities() {
	a := &s.abilities
	a.testing = host.NewMutex(s.h)
	for i := range a.testKeys {
		a.testKeys[i] = s.key(fmt.Sprintf("%s%016x", probePrefix, s.h.Rand().Uint64()))
	}

	a.encryption.lifetime = time.Minute // The bucket's owner can change it.
	a.encrypts.Store(s.cfg.Encrypts)
	a.equalParts.Store(s.cfg.EqualParts)
	a.noPartCopies.Store(s.cfg.NoPartCopies)
}

// tested holds the result of a test of the server.
type tested[T any] struct {
	lifetime time.Duration // 0 if the result does not expire
	result   atomic.Pointer[testResult[T]]
}

type testResult[T any] struct {
	value T
	at    time.Time
}

func (t *tested[T]) known(now time.Time) (value T, ok bool) {
	r := t.result.Load()
	if r == nil || (t.lifetime > 0 && now.Sub(r.at) > t.lifetime) {
		return value, false
	}
	return r.value, true
}

// get returns the result, and calls test if there is none. A test that the server refuses has the
// zero value as its result, so all errors are transient.
func (t *tested[T]) get(ctx context.Context, s *Store, test func(context.Context) (T, error)) (T, error) {
	const op = "test the server"
	var none T
	if value, ok := t.known(s.h.Now()); ok {
		return value, nil
	}

	if err := s.abilities.testing.Lock(ctx); err != nil {
		return none, dfs.Wrap(err, op, s.cfg.URI)
	}
	defer s.abilities.testing.Unlock()
	if value, ok := t.known(s.h.Now()); ok {
		return value, nil
	}

	value, err := test(ctx)
	if IsTransient(s.bucket(), err) {
		return none, s.convert(err, op, s.prefix)
	} else if err != nil {
		value = none
	}

	t.result.Store(&testResult[T]{value, s.h.Now()})
	return value, nil
}

// putTestObject writes the first of the test keys, and returns its attributes. The caller must
// delete it.
func (s *Store) putTestObject(ctx context.Context) (Object, error) {
	key := s.abilities.testKeys[0]
	if _, err := s.bucket().Put(ctx, key, &Body{}, ufs.Condition{}); err != nil {
		return Object{}, err
	}
	return s.bucket().Head(ctx, key)
}

// defaultEncryption returns how the server encrypts a new object that has no properties.
func (s *Store) defaultEncryption(ctx context.Context) (dfs.Storage, error) {
	return s.abilities.encryption.get(ctx, s, func(ctx context.Context) (dfs.Storage, error) {
		defer s.cleanUp(ctx, s.abilities.testKeys[0])
		o, err := s.putTestObject(ctx)
		if err != nil || o.Properties == nil {
			return dfs.Storage{}, err
		}
		return o.Properties.Storage, nil
	})
}

// checksCopyTargets reports whether the server of a Rewriter enforces the condition of Bucket.Copy.
func (s *Store) checksCopyTargets(ctx context.Context) (bool, error) {
	if !s.cfg.MayCheckCopyTargets {
		return false, nil
	}

	return s.abilities.checksCopyTargets.get(ctx, s, func(ctx context.Context) (bool, error) {
		return s.testTargetConditions(ctx, func(source Object, to string, c ufs.Condition) error {
			_, err := s.bucket().Copy(ctx, source, to, c)
			return err
		})
	})
}

// moves reports whether the server renames objects with Mover.Move. One that does not know that
// request may take it for the write of an empty object.
func (s *Store) moves(ctx context.Context) (bool, error) {
	if !s.cfg.MayMove {
		return false, nil
	}

	return s.abilities.moves.get(ctx, s, func(ctx context.Context) (bool, error) {
		return s.testTargetConditions(ctx, func(source Object, to string, c ufs.Condition) error {
			if err := s.bucket().(Mover).Move(ctx, source, to, c); err != nil {
				return err
			}

			// Write the source again for the next call, which succeeds only if it is gone.
			_, err := s.bucket().Put(ctx, source.Key, &Body{}, ufs.Condition{Absent: true})
			return err
		})
	})
}

// testTargetConditions reports whether transfer, which copies or renames an object, succeeds exactly
// if its condition holds.
func (s *Store) testTargetConditions(
	ctx context.Context, transfer func(source Object, to string, c ufs.Condition) error,
) (bool, error) {
	from, to := s.abilities.testKeys[0], s.abilities.testKeys[1]
	defer s.cleanUp(ctx, from)
	defer s.cleanUp(ctx, to)

	source, err := s.putTestObject(ctx)
	if err != nil {
		return false, err
	}

	p := &conditionProbe{s: s}
	refuses := func(c ufs.Condition) bool {
		return p.refuses(dfs.NotFound, func() error { return transfer(source, to, c) })
	}

	absent, wrong := ufs.Condition{Absent: true}, ufs.Condition{Fingerprint: wrongVersion}
	if !refuses(wrong) || refuses(absent) || p.err != nil {
		return false, p.err
	}

	source, err = s.bucket().Head(ctx, from)
	if err != nil {
		return false, err
	}
	target, err := s.bucket().Head(ctx, to)
	if err != nil {
		return false, err
	}

	enforced := refuses(absent) && refuses(wrong) && !refuses(ufs.Condition{Fingerprint: target.Version})
	return enforced, p.err
}
