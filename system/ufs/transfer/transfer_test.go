package transfer_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/hosttest"
	"github.com/forebay/forebay/system/ufs/transfer"
)

const mib = 1 << 20

// limitedHost has the capacity in its map, or else the default.
type limitedHost struct {
	*hosttest.Virtual
	limits map[string]int
}

func (h limitedHost) ShrunkLimit(name string) int { return h.limits[name] }

func run(t *testing.T, limits map[string]int, test func(host.Host, *transfer.Scheduler)) {
	h := limitedHost{hosttest.NewVirtual(1), limits}
	if err := h.Run(func() { test(h, transfer.NewBudget(h).NewScheduler()) }); err != nil {
		t.Fatal(err)
	}
}

func sleep(h host.Host, d time.Duration) { _ = h.Sleep(context.Background(), d) }

// link is a store behind a link that its streams share equally.
type link struct {
	latency           time.Duration // each request takes between half and twice as long
	stream, total     float64       // bytes per second
	requestBytes      int
	absorbedBytes     int // of an upload, which a proxy takes at once
	maxStreams        int // beyond which the store refuses, unless it is 0
	streams, moved    int
	sending, refusals int
}

func (l *link) transfer(h host.Host, lane *transfer.Lane, s *transfer.Stream) {
	l.streams++
	defer func() { l.streams-- }()

	sleep(h, time.Duration(float64(l.latency)*(0.5+1.5*h.Rand().Float64()*h.Rand().Float64())))
	if l.maxStreams > 0 && l.streams > l.maxStreams {
		l.refusals++
		lane.Refused()
		return
	}

	l.sending++
	defer func() { l.sending-- }()

	s.Moved(l.absorbedBytes)
	for left := l.requestBytes; left > 0; left -= mib / 2 {
		n := min(left, mib/2)
		sleep(h, time.Duration(float64(n)/min(l.stream, l.total/float64(l.sending))*1e9))
		l.moved += n
		if left > l.absorbedBytes {
			s.Moved(n)
		}
	}
}

// use keeps a lane backlogged. It returns the throughput and the mean of the streams after the
// warm-up.
func (l *link) use(h host.Host, lane *transfer.Lane, warmUp, length time.Duration) (rate, streams float64) {
	stopped := false
	var task transfer.Task
	task.Run = func(s *transfer.Stream) {
		if !stopped {
			lane.Submit(task)
			l.transfer(h, lane, s)
		}
	}
	lane.Submit(task)

	sleep(h, warmUp)
	l.moved, l.refusals = 0, 0
	const samples = 100
	for range samples {
		sleep(h, length/samples)
		streams += float64(l.streams) / samples
	}

	rate = float64(l.moved) / length.Seconds()
	for stopped = true; lane.Stats().Streams > 0; {
		sleep(h, time.Second)
	}
	return rate, streams
}

func TestLinkIsFilledWithFewStreams(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		link
		up             bool
		warmUp, length time.Duration
		mostStreams    float64
	}{
		"100 Gbit/s": {
			link{latency: 30 * ms, stream: 90e6, total: 12.5e9, requestBytes: 8 * mib},
			false, time.Second, time.Second, 400,
		},
		"slow streams": {
			link{latency: 30 * ms, stream: 2e6, total: 280e6, requestBytes: 4 * mib},
			false, 8 * time.Second, time.Minute, 300,
		},
		"a laptop": {
			link{latency: 30 * ms, stream: 90e6, total: 20e6, requestBytes: 8 * mib},
			false, 10 * time.Second, time.Minute, 3,
		},
		"small files far away": {
			link{latency: 300 * ms, stream: 1e6, total: 50e6, requestBytes: 100e3},
			false, 10 * time.Second, time.Minute, 500,
		},
		"uploads through a proxy": {
			link{latency: 30 * ms, stream: 4e6, total: 400e6, requestBytes: 16 * mib, absorbedBytes: 12 * mib},
			true, 5 * time.Second, 2 * time.Minute, 260,
		},
		"uploads from a laptop": {
			link{latency: 30 * ms, stream: 90e6, total: 2e6, requestBytes: 16 * mib},
			true, 10 * time.Minute, time.Hour, 4,
		},
	} {
		run(t, nil, func(h host.Host, s *transfer.Scheduler) {
			lane := s.Down
			if c.up {
				lane = s.Up
			}

			rate, streams := c.use(h, lane, c.warmUp, c.length)
			if rate < 0.85*c.total || streams > c.mostStreams {
				t.Errorf("%s: %.0f%% of the link, with %.1f streams", name, 100*rate/c.total, streams)
			}
		})
	}
}

func TestWidthFollowsTheLink(t *testing.T) {
	run(t, nil, func(h host.Host, s *transfer.Scheduler) {
		l := &link{latency: 30 * time.Millisecond, stream: 10e6, requestBytes: 4 * mib}
		for _, l.total = range []float64{1e9, 50e6, 500e6} {
			rate, streams := l.use(h, s.Down, 3*time.Minute, 10*time.Second)
			if rate < 0.85*l.total || streams > 2*l.total/l.stream {
				t.Errorf("%.0f of %.0f MB/s with %.1f streams", rate/1e6, l.total/1e6, streams)
			}
		}
	})
}

func TestSmallTasksInheritTheStreamsOfMisses(t *testing.T) {
	for bufferBytes, want := range map[int64]int{100e3: 100, mib: 4} {
		run(t, nil, func(h host.Host, s *transfer.Scheduler) {
			end := h.NewEvent()
			defer end.Set()
			for range 200 {
				s.Down.Submit(transfer.Task{
					BufferBytes: bufferBytes, Run: func(*transfer.Stream) { _ = end.Wait(context.Background()) },
				})
			}

			var misses []*transfer.Stream
			for range 100 {
				miss, _ := s.Down.Begin(t.Context())
				misses = append(misses, miss)
			}

			during := s.Down.Stats().Streams - len(misses)
			for _, miss := range misses {
				miss.End()
			}
			if after := s.Down.Stats().Streams; during > 4 || after != want {
				t.Errorf("%d tasks of %d bytes ran beside the misses, and %d after them", during, bufferBytes, after)
			}
		})
	}
}

func TestLargeFilesAfterSmallOnesNarrow(t *testing.T) {
	run(t, nil, func(h host.Host, s *transfer.Scheduler) {
		l := &link{latency: 100 * time.Millisecond, stream: 90e6, total: 20e6, requestBytes: 20e3}
		_, small := l.use(h, s.Down, 10*time.Second, 10*time.Second)

		l.requestBytes = 8 * mib
		if _, large := l.use(h, s.Down, 2*time.Minute, 10*time.Second); small < 80 || large > 8 {
			t.Errorf("%.1f streams for small files, and then %.1f for large ones", small, large)
		}
	})
}

func TestThrottlingNarrows(t *testing.T) {
	run(t, nil, func(h host.Host, s *transfer.Scheduler) {
		l := &link{latency: 30 * time.Millisecond, stream: 10e6, total: 1e10, requestBytes: 4 * mib, maxStreams: 50}
		rate, _ := l.use(h, s.Down, 10*time.Second, time.Minute)
		if served := l.moved / l.requestBytes; rate < 0.5*50*l.stream || l.refusals > served/10 {
			t.Errorf("%.0f MB/s, and %d refusals for %d requests", rate/1e6, l.refusals, served)
		}
	})
}

// hang submits tasks that run until the result is set.
func hang(h host.Host, lane *transfer.Lane, flow any, tasks int) host.Event {
	end := h.NewEvent()
	for range tasks {
		lane.Submit(transfer.Task{Flow: flow, Run: func(*transfer.Stream) { _ = end.Wait(context.Background()) }})
	}
	return end
}

func TestHangingFlowStopsNoOther(t *testing.T) {
	run(t, nil, func(h host.Host, s *transfer.Scheduler) {
		defer hang(h, s.Down, "hangs", 100).Set()

		var order []int
		for i := range 3 {
			s.Down.Submit(transfer.Task{Flow: "other", Run: func(*transfer.Stream) { order = append(order, i) }})
		}
		sleep(h, time.Second)

		miss, err := s.Down.Begin(t.Context())
		if err != nil || !slices.Equal(order, []int{0, 1, 2}) {
			t.Errorf("the tasks %v have run, and a miss got %v", order, err)
		}
		miss.End()
	})
}

func TestStreamsStayWithinTheBudget(t *testing.T) {
	for name, c := range map[string]struct {
		limits map[string]int
		want   int
	}{
		"memory":      {map[string]int{"host.defaultMemoryMiB": 256}, 56},
		"descriptors": {map[string]int{"host.defaultDescriptors": 80}, 10},
	} {
		run(t, c.limits, func(h host.Host, s *transfer.Scheduler) {
			running, most := 0, 0
			for flow := range 500 {
				s.Down.Submit(transfer.Task{Flow: flow, BufferBytes: mib, Run: func(*transfer.Stream) {
					running++
					most = max(most, running)
					sleep(h, time.Second)
					running--
				}})
			}

			sleep(h, time.Minute)
			if most != c.want || s.Down.Stats().Streams > 0 {
				t.Errorf("%s: up to %d streams, want %d; now %+v", name, most, c.want, s.Down.Stats())
			}
		})
	}
}

func TestReserveWaitsOnlyForActiveWriters(t *testing.T) {
	run(t, map[string]int{"host.defaultMemoryMiB": 256}, func(h host.Host, s *transfer.Scheduler) {
		reserve := func() (*transfer.Reservation, time.Duration) {
			began := h.Now()
			r, err := s.Reserve(context.Background(), 32*mib)
			if err != nil {
				t.Error(err)
			}
			return r, h.Now().Sub(began)
		}

		first, _ := reserve()
		s.Up.Submit(transfer.Task{Reserved: true, Run: func(*transfer.Stream) {
			sleep(h, time.Minute)
			first.Shrink(0)
		}})
		second, waited := reserve()
		if waited != time.Minute {
			t.Errorf("waited %v for a part that took a minute", waited)
		}

		sent := second.Sending()
		h.Go("put", func() {
			sleep(h, time.Hour)
			second.Shrink(0)
			sent()
		})
		if _, waited := reserve(); waited != time.Hour {
			t.Errorf("waited %v for an object that took an hour", waited)
		}
		if _, waited := reserve(); waited != time.Second {
			t.Errorf("waited %v for an idle writer", waited)
		}
	})
}
