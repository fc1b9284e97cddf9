package hitratio

import (
	"fmt"
	"math/rand/v2"
)

// Generators lists the traces that Generate makes.
var Generators = []string{"zipf", "scans", "epochs", "olap"}

// skew is the exponent of popularity, a little above 1 as in the traces of web and storage caches.
const skew = 1.05

// Generate makes a trace of so many accesses (the epochs' one ends with a whole epoch), the same for the same seed:
//
//   - zipf: objects of one size, a few of them popular.
//   - scans: the same, and again and again a scan through as many objects that are never read again.
//   - epochs: training: every epoch reads each of accesses/10 files once, shuffled anew.
//   - olap: queries on tables of columns in partitions: each reads the tables' footers and some columns of the latest partitions; a report
//     now and then reads one column of all. Sizes differ from 64 KiB to 16 MiB.
//
// They are made to tell policies apart, and none is a copy of somebody's load: for that there is Read.
func Generate(name string, accesses int, seed uint64) (*Trace, error) {
	if accesses < 100 || accesses > MostAccesses {
		return nil, fmt.Errorf("a trace of %d accesses: want 100 to %d", accesses, MostAccesses)
	}
	b, r := newBuilder[int](name), rand.New(rand.NewPCG(seed, 17))
	switch name {
	case "zipf", "scans":
		popular := rand.NewZipf(r, skew, 1, uint64(accesses/5))
		for i := range accesses {
			if name == "scans" && i%(accesses/20) < accesses/50 { // two fifths of the time
				// Numbers below zero are the scans' alone, and each is used once.
				b.add(-1-i, 1)
				continue
			}
			b.add(int(popular.Uint64()), 1)
		}
	case "epochs":
		for range 10 {
			for _, file := range r.Perm(accesses / 10) {
				b.add(file, 1)
			}
		}
	case "olap":
		for len(b.trace.Accesses) < accesses {
			query(b, r, accesses)
		}
	default:
		return nil, fmt.Errorf("there is no trace %q: want zipf, scans, epochs or olap, or a file with --trace", name)
	}
	return &b.trace, nil
}

// The tables of the olap trace.
const (
	tables     = 20
	columns    = 40
	footerSize = 64 << 10
)

// query reads from one table, the first ones more often. Partitions are one a day, and a day has accesses/400 accesses.
// A trace ends with a whole query, and so can be a little longer than was asked for.
func query(b *builder[int], r *rand.Rand, accesses int) {
	table := int(rand.NewZipf(r, 1.2, 1, tables-1).Uint64())
	today := 30 + len(b.trace.Accesses)*400/accesses
	days := 1 + int(rand.NewZipf(r, 1.5, 1, 29).Uint64())
	chosen := 1 + r.IntN(5)
	if r.IntN(200) == 0 { // a report
		days, chosen = today, 1
	}
	first := r.IntN(3) * r.IntN(columns) / 2 // the first columns are asked for most
	for day := today; day > today-days; day-- {
		part := (day*tables + table) * (columns + 1)
		b.add(part, footerSize)
		for c := range chosen {
			column := (first + c) % columns
			b.add(part+1+column, footerSize<<(uint(column*7+table)%9)) // up to 16 MiB
		}
	}
}
