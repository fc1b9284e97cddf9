package mountcheck

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"sync"
	"time"
)

// replaceLayout is longer than the kernel's readahead, so that reading takes several requests.
var replaceLayout = fixedLength(320 << 10 / lineBytes)

const replacementsPerFile = 60

// replacer is the test in which one mount renames new files over one that both mounts are reading.
// Any whole version is correct here, because the visibility tests judge staleness.
type replacer struct {
	*run
	own   *side
	file  string
	tally *tally
	// sighting holds each mount's last read of a whole version. Until it has one, the mount may
	// still show a stage of the file's creation.
	sighting [2]*Event
}

func replaceParts(r *run, dir string) (parts []part) {
	for _, s := range r.sides {
		p := &replacer{run: r, own: s, file: fmt.Sprintf("%s-%s/file", dir, s.name), tally: newTally(r)}
		parts = append(parts, part{p.file, replaceLayout(p.file, 1), p.replaceRepeatedly})
	}
	return parts
}

func (p *replacer) replaceRepeatedly(ctx context.Context, _ Event) *tally {
	for round := range p.rounds(ctx, replacementsPerFile, p.tally.needsMore) {
		err := p.replace(round + 1)
		if (err != nil && p.tally.fail(p.own, err)) || p.tally.stoppedEarly {
			break
		}
	}
	return p.tally
}

// replace replaces the file with a version, and judges the reads that overlap the rename.
func (p *replacer) replace(version int) error {
	temporary := fmt.Sprintf("%s.new%d", p.file, version)
	content := replaceLayout(p.file, version)
	if err := p.own.writeFile(temporary, flagsCreate, content); err != nil {
		return err
	}

	// If the write was lost, readers would correctly get an incomplete file. Other tests find that.
	if data, err := p.own.readFile(temporary); err != nil || !bytes.Equal(data, content) {
		return errors.Join(err, p.own.remove(temporary))
	}

	read := p.readRepeatedly
	if version%2 == 1 {
		read = p.readAcross
	}

	var readings [2][]reading
	var started, finished sync.WaitGroup
	renamed := make(chan struct{})
	for i, s := range p.sides {
		started.Add(1)
		finished.Go(func() { readings[i] = read(s, version, started.Done, renamed) })
	}

	started.Wait()
	start := time.Now()
	err := p.own.rename(temporary, p.file)
	rename := p.event(p.own, start, "renamed a complete file with version %d over it", version)
	close(renamed)
	finished.Wait()

	if err != nil {
		rename.Text += ", which failed: " + brief(err)
	}
	p.judge(rename, readings, err == nil)
	return err
}

// reading is the result of reading the whole file.
type reading struct {
	event Event
	whole bool
	err   error
}

func (p *replacer) newReading(s *side, start time.Time, how string, newest int, data []byte, err error) reading {
	r := reading{event: p.event(s, start, "%s: ", how), err: err}
	if errors.Is(err, fs.ErrNotExist) {
		r.event.Text += "no such file"
	} else if version := replaceLayout.wholeVersion(p.file, data, newest); version > 0 {
		r.whole = true
		r.event.Text += fmt.Sprint("version ", version)
	} else {
		r.event.Text += replaceLayout.describe(p.file, data, newest)
	}
	return r
}

// readRepeatedly reads the file again and again, and once more after the rename.
func (p *replacer) readRepeatedly(s *side, newest int, started func(), renamed <-chan struct{}) (all []reading) {
	read := func() {
		start := time.Now()
		data, err := s.readFile(p.file)
		all = append(all, p.newReading(s, start, "opened and read it", newest, data, err))
	}

	started()
	for {
		read()
		if errors.Is(all[len(all)-1].err, errHung) {
			return all
		}

		select {
		case <-renamed:
			read()
			return all
		case <-time.After(time.Millisecond):
		}
	}
}

// readAcross reads the beginning of the file before the rename, and the rest after it.
func (p *replacer) readAcross(s *side, newest int, started func(), renamed <-chan struct{}) []reading {
	start := time.Now()
	f, err := s.open(p.file, os.O_RDONLY)
	if err != nil {
		started()
		return []reading{p.newReading(s, start, "opened it", newest, nil, err)}
	}
	defer f.Close()

	data, err := f.Read(0, pageBytes)
	started()
	<-renamed

	if err == nil {
		data, err = readRest(f, slices.Clone(data))
	} else if errors.Is(err, fs.ErrNotExist) {
		err = errors.New(brief(err)) // The file was found, so this says nothing about its name.
	}
	return []reading{p.newReading(s, start, "read it through one descriptor", newest, data, err)}
}

// judge records the anomalies of one round, each kind at most once.
func (p *replacer) judge(rename Event, readings [2][]reading, succeeded bool) {
	found := map[Kind]Witness{}
	var judged [2]bool
	for i, s := range p.sides {
		for _, r := range readings[i] {
			switch {
			case r.whole:
				p.sighting[i] = &r.event
			case r.err != nil && !errors.Is(r.err, fs.ErrNotExist):
				p.tally.countError(s, r.err)
				continue
			case p.sighting[i] == nil:
				continue
			case r.err != nil:
				found[VanishedFile] = newWitness(p.file, expectedFile, *p.sighting[i], rename, r.event)
			default:
				found[TornRead] = newWitness(p.file, "one whole version", rename, r.event)
			}
			judged[i] = true
		}
	}

	for kind, w := range found {
		p.tally.add(kind, w)
	}
	if (succeeded && judged[0] && judged[1]) || len(found) > 0 {
		p.tally.countChecked()
	}
}
