package job

import (
	"math"
	"slices"
	"time"

	gproto "google.golang.org/protobuf/proto"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// maxDecommissioning bounds the list of decommissioning workers, which is a single record.
const maxDecommissioning = 10_000

// DecommissionKey is the key of the record that lists decommissioning workers. The record exists
// only while the list is not empty.
var DecommissionKey = jobKey(math.MaxUint64 - 1)

// DecodeDecommissioning decodes the list of decommissioning workers that is stored under
// DecommissionKey. A nil value is an empty list.
func DecodeDecommissioning(value []byte) ([]*proto.DecommissioningWorker, error) {
	all := &proto.DecommissioningWorkers{}
	if err := gproto.Unmarshal(value, all); err != nil {
		return nil, dfs.Errorf(dfs.Corrupted, "read jobs", "",
			"record %x is not a list of workers: restore this master from a backup, or replace it with an empty one",
			DecommissionKey)
	}
	return all.Workers, nil
}

// Decommissioning returns the decommissioning workers, oldest first. The slice is never modified.
func (s *Scheduler) Decommissioning() []*proto.DecommissioningWorker { return s.decommissioning }

// Decommission adds workers to the list of decommissioning workers. A worker that is already listed
// keeps its start time and gets its new address. Stopped workers stay listed, because they could
// return. Decommission returns ResourceExhausted if the list is full.
func (s *Scheduler) Decommission(now time.Time, workers []*proto.DecommissioningWorker) error {
	all := slices.Clone(s.decommissioning)
	for _, w := range workers {
		one := &proto.DecommissioningWorker{Id: w.Id, Address: w.Address, Since: now.UnixNano()}
		at := slices.IndexFunc(all, func(have *proto.DecommissioningWorker) bool { return have.Id == w.Id })
		if at < 0 {
			all = append(all, one)
			continue
		}
		one.Since = all[at].Since
		all[at] = one
	}

	list := &proto.DecommissioningWorkers{Workers: all}
	if len(all) > maxDecommissioning || list.SizeVT() > maxDecommissioningBytes {
		return dfs.Errorf(dfs.ResourceExhausted, "decommission", "",
			"%d workers are already listed: remove stopped ones with `forebay worker decommission --cancel`",
			len(s.decommissioning))
	}

	s.setDecommissioning(all)
	return nil
}

// Recommission removes workers from the list of decommissioning workers, ignoring unknown IDs.
func (s *Scheduler) Recommission(ids []string) {
	s.setDecommissioning(slices.DeleteFunc(slices.Clone(s.decommissioning), func(w *proto.DecommissioningWorker) bool {
		return slices.Contains(ids, w.Id)
	}))
}

// setDecommissioning replaces the list of decommissioning workers and journals it.
func (s *Scheduler) setDecommissioning(all []*proto.DecommissioningWorker) {
	s.decommissioning = all
	if len(all) == 0 {
		s.changes = append(s.changes, Change{Key: DecommissionKey})
		return
	}
	s.log(DecommissionKey, &proto.DecommissioningWorkers{Workers: all})
}
