package bulk

import (
	"fmt"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
)

// job uses names in a mount at /m, in which every directory has the same number of files.
type job struct {
	*Detector
	files    int64
	unlisted bool
}

func newJob(files int64) job { return job{Detector: New(host.NewReal()), files: files} }

func (j job) use(kind Kind, format string, args ...any) Work {
	time.Sleep(time.Millisecond)
	tree := Tree{Root: "/m", Files: func(dfs.Path) (int64, bool) { return j.files, !j.unlisted }}
	p := dfs.Path(fmt.Sprintf(format, args...))
	defer j.Continue(kind, p)
	return j.Use(kind, p, tree)
}

// epoch reads n files from the subdirectories of /m/data, and returns how many were checked.
func (j job) epoch(n int) (checked int) {
	for i := range n {
		if j.use(Reads, "/m/data/%d/%d", i%50, i).ID == 0 {
			checked++
		}
	}
	return checked
}

func TestEpochs(t *testing.T) {
	testenv.RunVirtual(t, "only its first files are checked", func(t *testing.T) {
		j := newJob(50_000)
		if checked := j.epoch(30_000); checked != minNames-1 {
			t.Errorf("%d files were checked", checked)
		}
	})

	testenv.RunVirtual(t, "its neighbors and missing names are checked", func(t *testing.T) {
		j := newJob(50_000)
		for i := range 100 {
			j.epoch(100)
			if j.use(Reads, "/m/run/shard%d", i%4).ID != 0 {
				t.Fatal("a checkpoint is bulk work")
			}
			if j.use(NewNames, "/m/data/1/_SUCCESS").ID != 0 {
				t.Fatal("a missing name is bulk work")
			}
		}
	})

	testenv.RunVirtual(t, "a small tree is always checked", func(t *testing.T) {
		j := newJob(minFiles - 1)
		if checked := j.epoch(1000); checked != 1000 {
			t.Errorf("%d files were checked", checked)
		}
	})

	testenv.RunVirtual(t, "a directory that has changed is checked for a while", func(t *testing.T) {
		j := newJob(50_000)
		j.epoch(100)
		j.Changed(Reads, "/m/data/7")
		if checked := j.epoch(1000); checked != 1000/50 {
			t.Errorf("%d files were checked", checked)
		}

		j.epoch(int(settleTime / time.Millisecond))
		if checked := j.epoch(1000); checked != 0 {
			t.Errorf("later, %d files were checked", checked)
		}
	})

	testenv.RunVirtual(t, "it ends without proof", func(t *testing.T) {
		j := newJob(50_000)
		j.epoch(100)
		for range proofLifetime / (pause / 2) {
			time.Sleep(pause / 2)
			j.use(Reads, "/m/data/1/polled")
		}
		if j.use(Reads, "/m/data/2/2").ID != 0 {
			t.Error("one polled file has kept the work alive")
		}
	})

	testenv.RunVirtual(t, "an ancestor that qualified by chance gives way", func(t *testing.T) {
		j := newJob(50_000)
		for i := range minNames {
			j.use(Reads, "/m/config%d", i)
		}
		j.epoch(2 * maxUses)
		if j.use(Reads, "/m/run/shard").ID != 0 {
			t.Error("the epoch has kept the root in bulk work")
		}
	})
}

func TestPauses(t *testing.T) {
	testenv.RunVirtual(t, "the next name is checked", func(t *testing.T) {
		j := newJob(50_000)
		j.epoch(100)
		time.Sleep(pause)
		for range 2 { // A mount looks it up, and then opens it.
			if j.use(Reads, "/m/data/1/first").ID != 0 {
				t.Error("it is bulk work")
			}
		}
		if work := j.use(Reads, "/m/data/1/second"); work.ID == 0 || !work.Since.IsZero() {
			t.Errorf("the work goes on as %+v", work)
		}
	})

	testenv.RunVirtual(t, "after a break, a large tree is proven again under its old ID", func(t *testing.T) {
		j := newJob(50_000)
		j.epoch(100)
		before := j.use(Reads, "/m/data/1/1")
		time.Sleep(proofLifetime)
		if checked := j.epoch(100); checked != minNames-1 || j.use(Reads, "/m/data/1/1").ID != before.ID {
			t.Errorf("%d files were checked, or the ID has changed", checked)
		}
	})

	testenv.RunVirtual(t, "a small tree is listed again", func(t *testing.T) {
		j := newJob(smallTreeFiles)
		j.epoch(100)
		before := j.use(Reads, "/m/data/1/1")
		time.Sleep(pause)
		resumed := time.Now()
		j.use(Reads, "/m/data/1/first")
		if work := j.use(Reads, "/m/data/1/second"); work.ID == before.ID || work.Since.Before(resumed) {
			t.Errorf("the work goes on as %+v", work)
		}
	})

	testenv.RunVirtual(t, "neither a lease nor a slow store is one", func(t *testing.T) {
		j := newJob(50_000)
		j.epoch(minNames)
		j.Leased("/m/data/1/1", "/m")
		time.Sleep(leaseTime)
		if j.use(Reads, "/m/data/1/a").ID == 0 {
			t.Error("a lease is a pause")
		}

		time.Sleep(5 * pause)
		j.Continue(Reads, "/m/data/1/a")
		if j.use(Reads, "/m/data/1/b").ID == 0 {
			t.Error("a sync is a pause")
		}
	})
}

// TestNewTrees checks that a narrow tree is bulk work only if the job has made it.
func TestNewTrees(t *testing.T) {
	for _, created := range []bool{false, true} {
		testenv.RunVirtual(t, fmt.Sprint(created), func(t *testing.T) {
			j := newJob(0)
			if created {
				j.Created("/m/x")
			}

			var work Work
			for i := range 64 {
				work = j.use(NewNames, "/m/x/%d/%d/%d/%d", i/32, i/8, i/2, i)
			}
			if (work.ID != 0) != created {
				t.Errorf("the last name belongs to %+v", work)
			}
		})
	}
}

// TestTinyTrees checks a program that works in many directories with a few files each.
func TestTinyTrees(t *testing.T) {
	testenv.RunVirtual(t, "reads rely on no earlier sync until more files are known", func(t *testing.T) {
		j := newJob(minFiles - 1)
		j.unlisted = true
		j.epoch(100)
		if work := j.use(Reads, "/m/data/1/1"); !work.Since.Equal(time.Now()) || work.Lease > 0 {
			t.Errorf("the read belongs to %+v", work)
		}

		j.files = minFiles
		if work := j.use(Reads, "/m/data/1/1"); work.ID == 0 || !work.Since.Before(time.Now()) {
			t.Errorf("in a larger tree, it belongs to %+v", work)
		}
	})

	testenv.RunVirtual(t, "a name is checked in a directory that is not being filled", func(t *testing.T) {
		j := newJob(0)
		j.Created("/m/x")
		j.Created("/m/x/theirs")
		for i := range 50 {
			j.use(NewNames, "/m/x/ours/%d", i)
		}
		if j.use(NewNames, "/m/x/ours/next").ID == 0 || j.use(NewNames, "/m/x/theirs/result").ID != 0 {
			t.Error("the wrong name is bulk work")
		}
	})
}

// fill makes a directory with 30 files, and returns how many of their names were checked.
func (j job) fill(dir string) (checked int) {
	j.Created(dfs.Path(dir))
	for i := range 30 {
		if j.use(NewNames, "%s/%d", dir, i).ID == 0 {
			checked++
		}
	}
	return checked
}

// TestNewSiblings checks a job that fills one new directory after another.
func TestNewSiblings(t *testing.T) {
	testenv.RunVirtual(t, "only the first needs a proof, until the job rests", func(t *testing.T) {
		j := newJob(0)
		first, second := j.fill("/m/a"), j.fill("/m/b")
		time.Sleep(maxGap)
		if third := j.fill("/m/c"); first != minNames-1 || second != 0 || third != first {
			t.Errorf("%d, %d and %d names were checked", first, second, third)
		}
	})

	testenv.RunVirtual(t, "one that was made earlier is listed again", func(t *testing.T) {
		j := newJob(0)
		j.Created("/m/b")
		time.Sleep(pause)
		j.fill("/m/a")
		if work := j.use(NewNames, "/m/b/0"); !work.Since.Equal(time.Now()) {
			t.Errorf("its first name belongs to %+v", work)
		}
	})

	testenv.RunVirtual(t, "a new file is checked again after a pause", func(t *testing.T) {
		j := newJob(0)
		j.fill("/m/a")
		during, elsewhere := j.IsAmongNewNames("/m/a/29"), j.IsAmongNewNames("/m/other/0")
		time.Sleep(pause)
		if after := j.IsAmongNewNames("/m/a/29"); !during || elsewhere || after {
			t.Errorf("during the work: %t, elsewhere: %t, after it: %t", during, elsewhere, after)
		}
	})
}
