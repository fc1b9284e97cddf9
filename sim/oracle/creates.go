package oracle

import "github.com/forebay/forebay/system/dfs"

// ExclusiveCreates checks concurrent exclusive creates of the same file. At most one succeeds,
// later reads return the winner's content, and a create fails with AlreadyExists only if another
// one has started.
type ExclusiveCreates struct {
	log   *Log
	races map[dfs.Path]*race
}

type race struct {
	begun  int
	winner int // the client whose create succeeded, or 0
}

// NewExclusiveCreates returns an oracle with no recorded creates.
func NewExclusiveCreates(book *Log) *ExclusiveCreates {
	return &ExclusiveCreates{log: book, races: map[dfs.Path]*race{}}
}

// Begin records that a client starts to create p.
func (o *ExclusiveCreates) Begin(p dfs.Path) {
	if o.races[p] == nil {
		o.races[p] = &race{}
	}
	o.races[p].begun++
}

// End checks the result of a create by a client, whose number must be at least 1. An error other
// than AlreadyExists is ignored, because the create may or may not have happened.
func (o *ExclusiveCreates) End(p dfs.Path, client int, err error) {
	r := o.races[p]
	switch {
	case err == nil && r.winner != 0:
		o.log.Report("exclusive-create", "client %d: created %s, but the create by client %d also succeeded",
			client, p, r.winner)
	case err == nil:
		r.winner = client
	case dfs.IsKind(err, dfs.AlreadyExists) && r.begun < 2:
		o.log.Report("exclusive-create", "client %d: %s was created twice by its only writer: %v", client, p, err)
	}
}

// Winner returns the client whose create of p succeeded, or 0.
func (o *ExclusiveCreates) Winner(p dfs.Path) int {
	if r := o.races[p]; r != nil {
		return r.winner
	}
	return 0
}

// CheckRead checks a read of p. found is the client whose content the read returned, or 0 if the
// content matches no client. winner is the result of Winner when the read started. If winner is not
// 0, found must equal it.
func (o *ExclusiveCreates) CheckRead(client int, p dfs.Path, winner, found int) {
	if found == 0 || (winner != 0 && found != winner) {
		o.log.Report("exclusive-create", "client %d: %s has the content of client %d, but client %d created it",
			client, p, found, winner)
	}
}
