package master

import (
	"context"
	"slices"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/journal"
)

// This file defines a master's health. Reports, the console, the metric "problems" and doctor all
// show these findings. Those that need requests to other servers come from a periodic check, except
// for doctor, which repeats the requests.

// problems describes what this master knows to be wrong, each problem with its remedy. With probe,
// which doctor sets, it contacts the other masters now. It then omits the problems of workers and
// stores, which doctor checks separately.
func (m *Master) problems(ctx context.Context, probe bool) []string {
	out := slices.Concat(m.journalProblems(), m.authority.Problems(), m.gate.Problems())
	if probe {
		out = append(out, m.memberProblems(ctx)...)
	}

	l := m.leader.Load()
	switch {
	case l == nil && m.leaderAddress() == "" && m.journal.Status().Fault == nil:
		return append(out, "no leader is known: check that a majority of the masters are running and reachable")
	case l == nil:
		return out
	case probe:
		return append(out, l.problems()...)
	}

	workers := m.workers.Problems()
	out = slices.Concat(out, l.problems(), workers[:min(len(workers), maxProblems)])
	if checked := l.checked.Load(); checked != nil {
		out = append(out, *checked...)
	}
	return out
}

// journalProblems describes what is wrong with this master's disks and journal.
func (m *Master) journalProblems() (out []string) {
	status := m.journal.Status()
	if status.Fault != nil {
		out = append(out, "the journal cannot be written: "+status.Fault.Error())
	}
	if status.Failure != nil {
		out = append(out, "this master has stopped: "+status.Failure.Error())
	}
	if status.Waiting != nil {
		out = append(out, "this master has no data and is waiting: "+dfs.DetailOf(status.Waiting))
	}
	return out
}

// memberProblems contacts the other masters and describes what is wrong with them.
func (m *Master) memberProblems(ctx context.Context) []string {
	if inspector, ok := m.journal.(journal.Inspector); ok {
		return inspector.Problems(ctx)
	}
	return nil
}

// checkHealth sends one request to each master and each under store, and saves what it finds.
func (m *Master) checkHealth(l *leader) {
	_, stores := l.stores.Probe(l.Ctx)
	found := slices.Concat(m.memberProblems(l.Ctx), stores, m.backgroundProblems(l.Ctx, l))
	l.checked.Store(&found)
}

// backgroundProblems describes the leader's work on under stores that makes no progress.
func (m *Master) backgroundProblems(ctx context.Context, l *leader) []string {
	return slices.Concat(m.rootProblems(), l.commits.Problems(ctx), l.verifier.Problems())
}
