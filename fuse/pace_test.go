package fuse

import "testing"

// TestPace: lots grow while they are in use; they end when most are not, when nobody reads what was pushed, and when the kernel drops it.
func TestPace(t *testing.T) {
	const lotOf = 1 << 20
	fresh := func() *pace { return &pace{room: func() int64 { return 400 * lotOf }} }

	p := fresh()
	size := p.missed()
	for _, want := range []int{firstLot, 2 * firstLot, 4 * firstLot, largeLot} {
		if size != want {
			t.Errorf("a lot of %d files, want %d", size, want)
		}
		p.placed(lotOf)
		size = p.met(lotOf, size)
	}

	p = fresh()
	lots := 0
	for p.missed() > 0 {
		p.placed(lotOf)
		lots++
	}
	if lots != 400/roomShare {
		t.Errorf("%d lots that nobody reads fill the room, want %d", lots, 400/roomShare)
	}
	if p.met(lotOf, firstLot) == 0 {
		t.Error("nothing is pushed once a lot is in use")
	}
	p.placed(lotOf)
	p.halved = p.halved.Add(-2 * pause)
	if p.missed(); p.missed() == 0 {
		t.Error("what nobody reads keeps its room for ever")
	}

	p = fresh()
	for range vainAtMost {
		p.lost()
	}
	if p.missed() != 0 || p.met(0, firstLot) != 0 {
		t.Error("files are pushed that the kernel drops before they are read")
	}
	if p.rests = p.rests.Add(-pause); p.missed() == 0 {
		t.Error("pushing never begins again")
	}

	p = fresh()
	for range manyLots + 1 {
		p.placed(0)
	}
	lots = 0
	for range 10 * seldom {
		if p.missed() > 0 {
			lots++
		}
	}
	if lots != 10 {
		t.Errorf("%d lots for %d reads of few files of many, want 10", lots, 10*seldom)
	}
	p.refused()
	if p.missed() != 0 {
		t.Error("the kernel refuses pages, and gets more")
	}
}

// TestAvailable: the machine says how much memory programs could have.
func TestAvailable(t *testing.T) {
	m := &memory{}
	if n := m.room(); n < 1<<20 || n != m.room() {
		t.Errorf("%d bytes", n)
	}
}
