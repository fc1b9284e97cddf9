package namespace

import (
	"bytes"
	"context"

	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/proto"
)

// PutJobs atomically logs changes to the job service's records. Successive calls apply in order, so
// the caller need not wait between them.
func (e *Evaluator) PutJobs(ctx context.Context, changes []job.Change) (*Proposal, error) {
	return e.do(ctx, Request{}, nil, func(t *txn) error {
		for _, c := range changes {
			if c.Value == nil {
				t.deleteRecord(inodestore.TableJob, c.Key)
			} else {
				t.putRecord(inodestore.TableJob, c.Key, c.Value)
			}
		}
		return nil
	})
}

// Decommissioning returns the workers that are being decommissioned, according to the applied job
// records.
func (m *StateMachine) Decommissioning() (all []*proto.DecommissioningWorker, err error) {
	err = m.View(func(r inodestore.Reader) error {
		value, err := r.Record(inodestore.TableJob, job.DecommissionKey)
		if err == nil {
			all, err = job.DecodeDecommissioning(value)
		}
		return err
	})
	return all, err
}

// Jobs returns the applied records of the job service, in key order.
func (m *StateMachine) Jobs() (records []job.Change, err error) {
	err = m.View(func(r inodestore.Reader) error {
		return r.Records(inodestore.TableJob, nil, nil, func(key, value []byte) bool {
			records = append(records, job.Change{Key: bytes.Clone(key), Value: bytes.Clone(value)})
			return true
		})
	})
	return records, err
}
