package ops

import (
	"maps"
	"slices"

	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
)

// ResealSecrets encrypts all secrets with the current secrets key. They may have been stored before
// the cluster had a key, or with an earlier one. After an error, the next leader tries again.
func (x *Executor) ResealSecrets() {
	if x.Secrets == nil {
		return
	}
	err := x.resealMounts()
	if err == nil {
		err = x.resealCredentials()
	}
	if err != nil && x.Ctx.Err() == nil {
		x.Log.Warn("cannot encrypt all secrets with the present key", "error", err)
	}
}

func (x *Executor) resealMounts() error {
	for _, old := range x.State.Mounts().All() {
		m := *old
		m.Options = maps.Clone(old.Options)
		for name, value := range old.Options {
			if config.IsSecret(name) {
				m.Options[name], _ = x.Secrets.Reseal(value)
			}
		}

		if maps.Equal(m.Options, old.Options) {
			continue
		}

		out, err := x.Evaluator.UpdateMount(x.Ctx, x.SystemRequest(), old, &m)
		if err == nil {
			err = out.Proposal.Wait(x.Ctx)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (x *Executor) resealCredentials() error {
	r := x.SystemRequest()
	list := &proto.ListCredentials{}
	for more := true; more; {
		var page []*proto.Record
		err := x.State.View(func(reader inodestore.Reader) (err error) {
			page, more, err = namespace.ListCredentials(reader, &r, list)
			return err
		})
		for _, record := range page {
			list.From = append(slices.Clone(record.Key), 0)
			if sealed, changed := x.Secrets.Reseal(string(record.Value)); changed && err == nil {
				err = x.Evaluator.ReplaceCredential(x.Ctx, record, []byte(sealed))
			}
		}

		if err != nil {
			return err
		}
	}
	return nil
}
