package membership

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"testing"
	"time"

	gproto "google.golang.org/protobuf/proto"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/hosttest"
	"github.com/forebay/forebay/system/placement"
	"github.com/forebay/forebay/system/proto"
)

// leader serves a list of workers. Worker i has joined at the stamp i+1, and has not settled since,
// or since the first three had joined.
type leader struct {
	h                  *hosttest.Virtual
	workers, downloads int
	down               bool
}

func standingOf(i int) placement.Standing {
	return placement.Standing{Joined: int64(i + 1), Settled: int64(max(i+1, 3)), CapacityBytes: 100}
}

func (l *leader) download(ctx context.Context) (*proto.Members, error) {
	l.downloads++
	if l.down {
		return nil, errors.Join(l.h.Sleep(ctx, 5*time.Second), errors.New("timeout"))
	}

	list := &proto.Members{Version: uint64(l.workers), Changed: int64(l.workers)}
	p := &proto.Placement{}
	for i := range l.workers {
		id := strconv.Itoa(i)
		p.Workers = append(p.Workers, &proto.PlacedWorker{Id: id, Address: id, CapacityBytes: 100})
		list.Standings = placement.AppendStanding(list.Standings, standingOf(i))
	}

	var err error
	list.Placement, err = gproto.Marshal(p)
	return list, err
}

// announce sets the number of workers, and tells m.
func (l *leader) announce(m *Members, workers int, settled int64) {
	l.workers = workers
	m.Observe(&proto.MembersSummary{
		Version: uint64(workers), Changed: int64(workers), Workers: int32(workers), Settled: settled,
	})
	_ = l.h.Sleep(context.Background(), time.Millisecond)
}

// run calls body in virtual time, with the view of worker 20.
func run(t *testing.T, body func(context.Context, *leader, *Members)) {
	l := &leader{h: hosttest.NewVirtual(1)}
	err := l.h.Run(func() {
		m := New(l.h, "20", placement.Standing{}, l.download)
		defer m.Close()
		body(context.Background(), l, m)
	})
	if err != nil {
		t.Error(err)
	}
}

// TestLargeClusterDownloadsLazily checks that neither changes nor misses each cause a download.
func TestLargeClusterDownloadsLazily(t *testing.T) {
	run(t, func(ctx context.Context, l *leader, m *Members) {
		l.announce(m, 3000, 0)
		if l.downloads != 0 {
			t.Error("an idle worker has downloaded the list")
		}

		for n := 3001; n <= 3010; n++ {
			l.announce(m, n, 0)
			m.Holders(ctx, dfs.BlockID{})
		}
		if n := len(m.Ring(ctx).Workers()); n != 3010 || l.downloads != 2 {
			t.Errorf("%d workers after %d downloads, want 3010 after 2", n, l.downloads)
		}
	})
}

// TestMastersDown checks that callers wait only once, and get the old list until there is a new
// one.
func TestMastersDown(t *testing.T) {
	run(t, func(ctx context.Context, l *leader, m *Members) {
		l.announce(m, 30, 0)
		l.down = true
		l.announce(m, 31, 0)

		var waited time.Duration
		var sizes []int
		for second := range 40 {
			l.down = second < 30
			began := l.h.Now()
			sizes = append(sizes, len(m.Ring(ctx).Workers()))
			waited += l.h.Now().Sub(began)
			_ = l.h.Sleep(ctx, time.Second)
		}

		if waited > refreshWait || !slices.Equal(slices.Compact(sizes), []int{30, 31}) {
			t.Errorf("waited %v for lists with the sizes %v", waited, sizes)
		}
	})
}

// TestHoldersAfterSeriesOfJoins checks that the holders include a block's original root however
// many have outranked it since, and that the root asks none once all have settled.
func TestHoldersAfterSeriesOfJoins(t *testing.T) {
	run(t, func(ctx context.Context, l *leader, m *Members) {
		l.announce(m, 3, 3)
		original := m.Ring(ctx)

		for index := range uint32(2000) {
			b := dfs.BlockID{Index: index}
			l.announce(m, 60, 3)
			holders, _ := m.Holders(ctx, b)
			if want := original.First(b).Address; len(holders) > MaxHolders || !slices.Contains(holders, want) {
				t.Errorf("block %d has the holders %v, want %s among them", index, holders, want)
			}

			l.announce(m, 60, 60)
			root := m.Ring(ctx).First(b).Address
			holders, misplaced := m.Holders(ctx, b)
			if misplaced != (root != "20") || misplaced != (len(holders) > 0) || (misplaced && holders[0] != root) {
				t.Errorf("block %d has the root %s and the holders %v", index, root, holders)
			}
		}
	})
}

// FuzzMembers checks that no list from a master causes a panic.
func FuzzMembers(f *testing.F) {
	list, _ := (&leader{workers: 5}).download(f.Context())
	f.Add(list.Placement, list.Standings)
	f.Add(list.Placement, list.Standings[1:])
	f.Add([]byte{}, []byte{})

	f.Fuzz(func(_ *testing.T, encoded, standings []byte) {
		h, err := placement.NewHistory(&proto.Members{Changed: 5, Placement: encoded, Standings: standings})
		if err == nil {
			h.FormerRoots(dfs.BlockID{}, 0, 1)
		}
	})
}
