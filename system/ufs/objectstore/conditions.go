package objectstore

import (
	"context"
	"fmt"
	"sync/atomic"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/ufs"
)

// A store always sends a request's condition. Until it has seen that the server enforces it, it
// also checks the condition with a HEAD. A measurement thus only saves requests, and a store works
// without one.

// A store measures its server after this many HEADs. That keeps the cost of measuring, about ten
// requests, away from processes that write little. New files count more than the objects of a
// rename, because more of them usually follow.
const (
	checksPerMeasurement  = 32
	createsPerMeasurement = 4
)

// maxUncheckedBytes is the longest body whose condition is left to the server alone. A server may
// refuse a longer one by closing the connection, which leaves the outcome unknown.
const maxUncheckedBytes = 256 << 10

// wrongVersion is a well-formed version that no object has.
const wrongVersion = "00000000000000000000000000000001"

const opMeasure = "test conditions"

// measurement holds what a store knows of its server's conditions.
type measurement struct {
	running *host.Semaphore // admits one measurement at a time
	// result is nil until a measurement has succeeded. Its fields Large and Target are valid only
	// if complete is set.
	result   atomic.Pointer[ufs.Enforcement]
	complete bool // guarded by running
	checks   atomic.Int64
}

// enforced returns what the server is known to enforce. If nothing is known after the given number
// of calls, it starts a measurement, and after a failure another one at doubling intervals.
func (s *Store) enforced(ctx context.Context, calls int64) ufs.Enforcement {
	if e := s.measured.result.Load(); e != nil {
		return *e
	}

	n := s.measured.checks.Add(1)
	if n >= calls && n&(n-1) == 0 {
		inBackground(ctx, s.h, func(ctx context.Context) { _, _ = s.measure(ctx, false) })
	}
	return ufs.Enforcement{}
}

// needsCheck reports whether a Put of body must check c first. That is so unless the server is
// known to enforce c. See enforced for calls.
func (s *Store) needsCheck(ctx context.Context, body *Body, c ufs.Condition, calls int64) bool {
	if c == (ufs.Condition{}) {
		return false
	}
	if len(body.Data) > maxUncheckedBytes {
		return true
	}

	e := s.enforced(ctx, calls)
	if c.Absent {
		return !e.Absent
	}
	return !e.Fingerprint || !e.Missing
}

// MeasureEnforcement implements ufs.Enforcer.
func (s *Store) MeasureEnforcement(ctx context.Context) (ufs.Enforcement, error) {
	return s.measure(ctx, true)
}

// measure tests the server, unless it has done so. It tests uploads in parts and copies only if
// uploads is set.
func (s *Store) measure(ctx context.Context, uploads bool) (ufs.Enforcement, error) {
	if s.cfg.EarlyConditions {
		return ufs.Enforcement{Note: "the server checks a condition only when a request begins"}, nil
	}

	m := &s.measured
	if err := m.running.Acquire(ctx, 1); err != nil {
		return ufs.Enforcement{}, dfs.Wrap(err, opMeasure, s.cfg.URI)
	}
	defer m.running.Release(1)

	if e := m.result.Load(); e != nil && (m.complete || !uploads) {
		return *e, nil
	}

	// Concurrent tests must not share a key. But if objects cannot be deleted, each test would then
	// leave one behind.
	p := &conditionProbe{s: s, key: s.key(probePrefix + "conditions")}
	if _, err := s.bucket().Put(ctx, p.key, &Body{}, ufs.Condition{}); err != nil {
		return ufs.Enforcement{}, s.convertForBucket(err, opMeasure, p.key)
	}

	err := s.deleteHidden(ctx, p.key)
	if transient(err) {
		return ufs.Enforcement{}, err
	}
	if err == nil {
		p.mayDelete = true
		p.key = s.key(fmt.Sprintf("%s%016x", probePrefix, s.h.Rand().Uint64()))
		defer s.cleanUp(ctx, p.key)
	}

	e := p.run(ctx, uploads)
	if p.err != nil {
		return ufs.Enforcement{}, s.convertForBucket(p.err, opMeasure, p.key)
	}

	m.result.Store(&e)
	m.complete = uploads
	return e, nil
}

// conditionProbe sends requests whose conditions do not hold, for one hidden key.
type conditionProbe struct {
	s         *Store
	key       string
	mayDelete bool  // if it is set, the key does not exist at first, and otherwise it does
	err       error // the first unexpected error
}

func (p *conditionProbe) run(ctx context.Context, uploads bool) (e ufs.Enforcement) {
	absent := ufs.Condition{Absent: true}
	wrong := ufs.Condition{Fingerprint: wrongVersion}
	if !p.mayDelete {
		e.Note = "deletes are denied, so conditions that involve one were not tested"
	} else {
		e.Missing = p.refusesPut(ctx, wrong)
		if e.Missing {
			_, p.err = p.s.bucket().Put(ctx, p.key, &Body{}, ufs.Condition{})
		}
	}

	e.Absent = p.refusesPut(ctx, absent)
	e.Fingerprint = p.refusesPut(ctx, wrong)
	if uploads && (e.Absent || e.Fingerprint) {
		e.Large = (!e.Absent || p.refusesUpload(ctx, absent)) && (!e.Fingerprint || p.refusesUpload(ctx, wrong))
		_, rewrites := p.s.bucket().(Rewriter)
		e.Target = rewrites || p.refusesCopy(ctx, absent)
	}

	if p.mayDelete {
		e.Source = p.refuses(dfs.Conflict, func() error { return p.s.bucket().Delete(ctx, p.key, wrongVersion) })
	}
	return e
}

// refuses calls send, unless the probe has failed. It reports whether the result is Conflict or has
// the given kind.
func (p *conditionProbe) refuses(also dfs.Kind, send func() error) bool {
	if p.err != nil {
		return false
	}

	err := send()
	if err == nil {
		return false
	}
	if kind, _ := Classify(p.s.bucket(), err); kind != dfs.Conflict && kind != also {
		p.err = err
	}
	return p.err == nil
}

func (p *conditionProbe) refusesPut(ctx context.Context, c ufs.Condition) bool {
	return p.refuses(dfs.NotFound, func() error {
		_, err := p.s.bucket().Put(ctx, p.key, &Body{}, c)
		return err
	})
}

func (p *conditionProbe) refusesCopy(ctx context.Context, c ufs.Condition) bool {
	return p.refuses(dfs.Conflict, func() error {
		source, err := p.s.bucket().Head(ctx, p.key)
		if err == nil {
			_, err = p.s.bucket().Copy(ctx, source, p.key, c)
		}
		return err
	})
}

func (p *conditionProbe) refusesUpload(ctx context.Context, c ufs.Condition) bool {
	return p.refuses(dfs.Conflict, func() error {
		upload, err := p.s.bucket().NewUpload(ctx, p.key, dfs.Properties{})
		if err != nil {
			return err
		}
		defer func() { _ = upload.Abort(ctx) }() // At worst one byte remains.

		part, err := upload.PutPart(ctx, 1, PartOf([]byte{0}))
		if err != nil {
			return err
		}
		if _, err := upload.Prepare(ctx, []Part{part}); err != nil {
			return err
		}

		_, err = upload.Complete(ctx, []Part{part}, c)
		return err
	})
}

// CheckWrite implements ufs.WriteChecker. It always uses the same key, so that at most one object
// remains in a directory if deletes are denied.
func (s *Store) CheckWrite(ctx context.Context, dir string, data []byte) error {
	key := s.dirKey(dir) + probePrefix + "write"
	if _, err := s.bucket().Put(ctx, key, &Body{Data: data}, ufs.Condition{}); err != nil {
		return s.convertForBucket(err, "test write access", key)
	}

	s.cleanUp(ctx, key)
	return nil
}

// cleanUp tries to delete a hidden object, even if ctx has ended.
func (s *Store) cleanUp(ctx context.Context, key string) {
	ctx, cancel := s.h.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer cancel()
	_ = s.deleteHidden(ctx, key) // Writing needs no right to delete.
}
