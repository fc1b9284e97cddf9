//go:build e2e

package cluster

import (
	"testing"
	"time"

	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/proto"
)

// TestGuaranteeSurvivesFloods checks that a share gets its guarantee from a cache that others have
// filled, and keeps it when they try again, on one tier and on two.
func TestGuaranteeSurvivesFloods(t *testing.T) {
	floods := map[string]func(s teams, paths []string){
		"pins": func(s teams, paths []string) { s.check(s.client.Pin(s.ctx, "/b")); s.read(paths) },
		"plan": func(s teams, paths []string) { s.read(s.announce(s.ctx, paths)) },
		"load": func(s teams, _ []string) {
			_, err := admin.For(s.client).SubmitJob(s.ctx, &proto.JobSpec{Kind: "load", Paths: []string{"/b"}})
			s.check(err)
			s.wait(time.Minute)
		},
		"unpersisted": func(s teams, _ []string) {
			s.writeUntilRefused("/b")
			s.read([]string{"/b/new0"})
		},
	}

	tiered := DefaultSettings()
	tiered.Worker.Tiers = []config.Tier{
		{Name: "MEM", Capacity: shareCacheBytes / 4}, {Name: "SSD", Capacity: shareCacheBytes / 4 * 3},
	}

	for name, flood := range floods {
		for i, settings := range []*config.Config{nil, tiered} {
			onTeams(t, Config{Jobs: true, Settings: settings}, func(s teams) {
				own, other := s.files("a", 95, shareFileBytes), s.files("b", 300, shareFileBytes)
				s.setShare("/a", 50, 0)
				flood(s, other)
				if n := s.cached(other); name != "unpersisted" && n < 180 {
					t.Errorf("%s on %d tiers: only %d files are cached beside an unused guarantee", name, i+1, n)
				}

				s.read(own)
				s.wait(2 * time.Minute)
				flood(s, other)
				if n := s.cached(own); n != len(own) {
					t.Errorf("%s on %d tiers: %d of %d guaranteed files are cached", name, i+1, n, len(own))
				}
			})
		}
	}
}

// TestHotFilesSurviveScan checks the default policy without shares, with lru as the control. The
// hot files are read only twice, and not during the scan, which reads its files in pieces.
func TestHotFilesSurviveScan(t *testing.T) {
	for _, test := range []struct {
		policy     string
		fileBytes  int64
		pause      time.Duration
		want       int
		fromKernel bool // a mount reports the second read
	}{
		{"", shareFileBytes, 0, 60, false}, {"", shareFileBytes, 5 * time.Minute, 60, false},
		{"", shareFileBytes, time.Second, 60, true}, {"", 3 << 20, 0, 60, false},
		{"", 48 << 20, 5 * time.Minute, 60, false}, {"lru", shareFileBytes, 0, 0, false},
	} {
		settings := DefaultSettings()
		settings.Master.Block.Size = 2 << 20
		if test.policy != "" {
			settings.Worker.Eviction = test.policy
		}

		onTeams(t, Config{Settings: settings, WorkerBytes: shareCacheBytes}, func(s teams) {
			hot := s.files("a", 60, shareFileBytes)
			s.read(hot)

			for _, p := range hot {
				if !test.fromKernel {
					s.read([]string{p})
					continue
				}
				status, err := s.client.Stat(s.ctx, p)
				s.check(err)
				fuseclient.For(s.client).NoteReread(status)
			}
			s.wait(test.pause)

			piece := make([]byte, min(test.fileBytes/4, 128<<10))
			for _, p := range s.files("b", int(3*shareCacheBytes/test.fileBytes+1), test.fileBytes) {
				f, err := s.client.Open(s.ctx, p)
				s.check(err)
				for at := int64(0); at < test.fileBytes; at += int64(len(piece)) {
					_, err := f.ReadAt(piece, at)
					s.check(err)
				}
				s.check(f.Close())
			}

			if got := s.cached(hot); got != test.want {
				t.Errorf("%+v: %d hot files are still cached", test, got)
			}
		})
	}
}

// TestGuaranteeSurvivesScan has one team reread its data while another scans three times the cache.
// The data is too large to count as hot, so the control without a guarantee must lose it.
func TestGuaranteeSurvivesScan(t *testing.T) {
	for _, guaranteed := range []float64{90, 0} {
		onTeams(t, Config{Workers: 2}, func(s teams) {
			own, other := s.files("a", 150, shareFileBytes), s.files("b", 720, shareFileBytes)
			s.setShare("/a", guaranteed, 100)
			s.read(own)

			hits := 0
			s.together(s.ctx, func() { s.read(other) }, func() {
				hits = slowJob.run(s.ctx, s.slowStore, append(s.shuffled(own), s.shuffled(own)...))
			})

			t.Logf("with a guarantee of %v%%, the hit ratio is %d%%", guaranteed, hits)
			if (hits > 95) != (guaranteed > 0) {
				t.Error("want more than 95% with the guarantee, and only with it")
			}
		})
	}
}
