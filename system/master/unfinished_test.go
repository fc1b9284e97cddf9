package master

import (
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// TestUnfinishedWritesAreDropped checks that, however a write ends without completing, each worker
// that holds its blocks gets exactly one FREE command.
func TestUnfinishedWritesAreDropped(t *testing.T) {
	overwrite := func(p string) *proto.Operation {
		op := opCreate(p, dfs.WriteAsyncThrough)
		op.GetCreateFile().Overwrite = true
		return op
	}

	for what, end := range map[string]func(r *rig, s *proto.FileStatus){
		"abandoned": func(r *rig, s *proto.FileStatus) {
			r.must(&proto.Operation{
				Kind: &proto.Operation_AbandonFile{AbandonFile: &proto.AbandonFile{Inode: s.Id, Version: s.Version}},
			})
		},
		"removed":          func(r *rig, _ *proto.FileStatus) { r.must(opRemove("/m/f", false)) },
		"superseded":       func(r *rig, _ *proto.FileStatus) { r.must(overwrite("/m/f")) },
		"its session ends": func(r *rig, _ *proto.FileStatus) { r.session = 0; r.sleep(12 * time.Minute) },
	} {
		for _, before := range []bool{false, true} {
			onVirtualTime(t, func(r *rig) {
				r.must(opMount("/m", "mem://a", false))
				if before {
					r.writeAsync("/m/f", "", 4)
				}

				r.session = r.must(opSession(1)).Session
				s := r.must(overwrite("/m/f")).Status
				leases := map[string]uint64{
					"w1": r.registerWorker("w1", nil),
					"w2": r.registerWorker("w2", cachedFile(s.Id, s.Version, true, 0, 3)),
				}
				r.heartbeat(&proto.HeartbeatRequest{
					Worker: "w1", Lease: leases["w1"], Added: cachedFile(s.Id, s.Version, true, 1),
				})

				check := func(when string, want int) {
					for w, lease := range leases {
						n := 0
						for _, c := range r.heartbeat(&proto.HeartbeatRequest{Worker: w, Lease: lease}).Commands {
							persists := c.Action == proto.WorkerCommand_PERSIST ||
								c.Action == proto.WorkerCommand_REPORT
							if !persists && c.Inode == s.Id {
								n++
								if c.Action != proto.WorkerCommand_FREE || (c.Version != s.Version && c.Version != 0) {
									t.Errorf("%s, overwrite %v: %s received %v", what, before, w, c)
								}
							}
						}

						if n != want {
							t.Errorf("%s, overwrite %v: %s, %s received %d commands, want %d",
								what, before, when, w, n, want)
						}
					}
				}

				check("while it is being written", 0)
				end(r, s)
				check("afterwards", 1)
			}, func(c *Config) { c.WorkerLostAfter = time.Hour })
		}
	}
}
