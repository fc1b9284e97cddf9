package demo

import (
	"bytes"
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/dfs"
)

// written is one acknowledged write.
type written struct {
	path dfs.Path
	data []byte
	at   time.Time // time of the acknowledgement
}

// failover kills the leader during writes and verifies every acknowledged write. The writer runs
// for one second before the kill and four after it. The old leader is then restarted and must
// rejoin.
func (d *demo) failover() error {
	leader := d.c.Leader(d.ctx)
	if leader == nil {
		return fmt.Errorf("failover: no leader found")
	}

	d.report.LeaderBefore = leader.Name
	if err := d.client.Mkdir(d.ctx, "/demo"); err != nil {
		return fmt.Errorf("failover: %w", err)
	}

	var acked []written
	var stop atomic.Bool
	done := make(chan error, 1)
	go func() {
		var err error
		acked, err = d.write(&stop)
		done <- err
	}()

	time.Sleep(time.Second) // let the writer run
	killed := time.Now()
	leader.Kill()
	time.Sleep(4 * time.Second)
	stop.Store(true)
	if err := <-done; err != nil {
		return fmt.Errorf("failover: a write failed: %w", err)
	}
	if err := d.verifyFailover(acked, killed); err != nil {
		return err
	}
	if err := leader.Start(); err != nil {
		return err
	}

	ready, cancel := context.WithTimeout(d.ctx, 30*time.Second)
	defer cancel()
	return d.c.Ready(ready)
}

// write creates files sequentially until stop is set. Any error fails the demo, because with two of
// three masters up a write may be delayed but must succeed.
func (d *demo) write(stop *atomic.Bool) ([]written, error) {
	var acked []written
	for i := 0; !stop.Load(); i++ {
		w := written{
			path: dfs.Path(fmt.Sprintf("/demo/%06d", i)), data: fmt.Appendf(nil, "record %d of the failover demo\n", i),
		}
		if err := d.client.WriteFile(d.ctx, string(w.path), w.data); err != nil {
			return acked, err
		}
		w.at = time.Now()
		acked = append(acked, w)
	}
	return acked, nil
}

// verifyFailover reads back all acknowledged writes, checks that there is a new leader, and records
// the longest gap between acknowledgements after the kill.
func (d *demo) verifyFailover(acked []written, killed time.Time) error {
	after := 0
	for i, w := range acked {
		if w.at.After(killed) {
			after++
		}
		if i > 0 && w.at.After(killed) {
			d.report.FailoverGap = max(d.report.FailoverGap, w.at.Sub(acked[i-1].at))
		}
		got, err := d.client.ReadFile(d.ctx, string(w.path))
		if err != nil || !bytes.Equal(got, w.data) {
			return fmt.Errorf("failover: %s was acknowledged and now reads %q, %v", w.path, got, err)
		}
	}

	if after == 0 {
		return fmt.Errorf("failover: nothing was written after the leader died")
	}

	d.report.Acknowledged = len(acked)
	next := d.c.Leader(d.ctx)
	if next == nil || next.Name == d.report.LeaderBefore {
		return fmt.Errorf("failover: no new leader")
	}

	d.report.LeaderAfter = next.Name
	d.logf("killed leader %s: new leader %s, longest gap between writes %d ms, all %d acknowledged files (%d after "+
		"the kill) are intact",
		d.report.LeaderBefore, next.Name, d.report.FailoverGap.Milliseconds(), len(acked), after)
	return nil
}
