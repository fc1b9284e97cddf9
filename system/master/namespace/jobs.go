package namespace

import (
	"bytes"
	"context"

	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/proto"
)

// PutJobs logs records of the job service, all or none of them. They are in the entries' order, whatever is waited for:
// the caller need not wait before it puts the next ones.
func (e *Evaluator) PutJobs(ctx context.Context, changes []job.Change) (*Ticket, error) {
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

// Leaving are the workers that are to be stopped for good, as the applied records of the job service have them. A new leader asks before it
// serves.
func (m *Machine) Leaving() (all []*proto.DecommissioningWorker, err error) {
	err = m.View(func(r inodestore.Reader) error {
		value, err := r.Record(inodestore.TableJob, job.DecommissionKey)
		if err == nil {
			all, err = job.DecodeDecommissioning(value)
		}
		return err
	})
	return all, err
}

// Jobs are the applied records of the job service, in the order of their keys.
func (m *Machine) Jobs() (records []job.Change, err error) {
	err = m.View(func(r inodestore.Reader) error {
		return r.Records(inodestore.TableJob, nil, nil, func(key, value []byte) bool {
			records = append(records, job.Change{Key: bytes.Clone(key), Value: bytes.Clone(value)})
			return true
		})
	})
	return records, err
}
