package mountcheck

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"time"
)

const (
	filesPerWriter = 2 // in each visibility test
	changesPerFile = 50
	pageBytes      = 4096
)

// visibility is a test in which one mount changes a file, and both must then show the change.
type visibility struct {
	layout layout
	// write makes a change to a file that exists, and action describes that, given the version.
	write  func(w *writer, c *change) error
	action string
	// observe looks at the file through one mount.
	observe func(w *writer, s *side, c *change) observation

	atomic   bool // write never exposes a part of the content
	newNames bool // each change creates another file, so there is no write
	removes  bool // the changes remove and create the file in turn, so there is no write
}

const overwriteAction = "overwrote it with version %d (O_TRUNC, write, close)"

var (
	createTest = visibility{layout: varyingLength, observe: (*writer).read, newNames: true}
	removeTest = visibility{layout: varyingLength, observe: (*writer).read, removes: true}
	listTest   = visibility{layout: varyingLength, observe: (*writer).list, removes: true}

	overwriteTest = visibility{
		layout: varyingLength, observe: (*writer).read, write: (*writer).overwrite, action: overwriteAction,
	}
	sameSizeTest = visibility{
		layout: fixedLength(129), observe: (*writer).read, write: (*writer).overwrite, action: overwriteAction,
	}
	statTest = visibility{
		layout: varyingLength, observe: (*writer).stat, write: (*writer).overwrite, action: overwriteAction,
	}
	appendTest = visibility{
		layout: growing, observe: (*writer).read, write: (*writer).appendLine,
		action: "appended a line, which made version %d (O_APPEND, write, close)",
	}
	renameTest = visibility{
		layout: varyingLength, observe: (*writer).read, write: (*writer).renameOver, atomic: true,
		action: "wrote version %d to another file, closed that, and renamed it over this one",
	}
	fsyncTest = visibility{
		layout: varyingLength, observe: (*writer).read, write: (*writer).writeAndSync,
		action: "overwrote it with version %d (O_TRUNC, write, fsync), and closed it only after one read",
	}
	descriptorTest = visibility{
		layout: fixedLength(129), observe: (*writer).read, write: (*writer).writeUnderReader,
		action: "wrote version %d over the old bytes, and closed it only after one read",
	}
)

func (v visibility) parts(r *run, dir string) (parts []part) {
	for i, s := range r.sides {
		for n := range filesPerWriter {
			file := fmt.Sprintf("%s-%s/%d", dir, s.name, n)
			w := &writer{run: r, visibility: v, own: s, other: r.sides[1-i], file: file, tally: newTally(r)}
			parts = append(parts, part{file, v.layout(file, 1), w.makeChanges})
		}
	}
	return parts
}

// writer makes the changes to one file of a visibility test, and judges what the mounts show.
type writer struct {
	*run
	visibility
	own, other *side
	file       string
	tally      *tally
}

// change is a change to a file, with what the mounts have shown since.
type change struct {
	name    string
	version int
	content []byte // nil for a removal
	event   Event
	atomic  bool
	// tested is false if the change only prepares the file. Its anomalies count nonetheless.
	tested bool

	// These stay open until each mount has been observed once. reader belongs to the other mount.
	writing, reader File

	// sighting holds, for each mount, an observation which proves that it has known the file.
	sighting [2]*Event
	last     [2]observation
	found    map[Kind]Witness
	delay    Delay
	unseen   bool // a mount was still stale after the wait
}

// outcome classifies an observation.
type outcome int

const (
	failed  outcome = iota
	current         // the state after the change
	earlier         // a state that the file had before
	absent          // no file, although it should exist
	partial         // no state that the file ever had, and no more than a beginning of the new one
	mixed           // new data together with other data
)

// observation is the result of looking at a file through one mount.
type observation struct {
	outcome outcome
	event   Event
	err     error // if the outcome is failed
}

func (w *writer) makeChanges(ctx context.Context, created Event) *tally {
	c := w.newChange(w.file, 1)
	c.event = created
	changes := []*change{c}

	needsMore := func() bool {
		anomalous := slices.ContainsFunc(changes, func(c *change) bool { return len(c.found) > 0 })
		return w.tally.checked < minOperations/filesPerWriter && !anomalous
	}

	settled := w.settle(ctx, c)
	for round := range w.rounds(ctx, changesPerFile, needsMore) {
		// Looking again shows whether the last change has lasted, and fills the caches.
		settled = settled && (c == nil || w.settle(ctx, c))
		if !settled {
			break
		}

		var err error
		c, err = w.changeAfter(c, round+1)
		if err != nil {
			if w.tally.fail(w.own, err) {
				break
			}
			continue
		}

		changes = append(changes, c)
		settled = w.settle(ctx, c)
	}

	if settled && w.newNames {
		w.revisit(ctx, changes)
	}

	for _, c := range changes {
		w.tally.addChange(c)
	}
	return w.tally
}

// revisit checks that files still exist long after their creation.
func (w *writer) revisit(ctx context.Context, changes []*change) {
	start := time.Now()
	for _, c := range changes {
		if time.Since(start) > w.Duration || !w.settle(ctx, c) {
			return
		}
	}
}

func (w *writer) newChange(name string, version int) *change {
	return &change{name: name, version: version, content: w.layout(name, version), found: map[Kind]Witness{}}
}

// changeAfter makes the change that follows previous. If previous is nil, it has failed and left
// its file in an unknown state, so changeAfter starts with another file.
func (w *writer) changeAfter(previous *change, version int) (*change, error) {
	var c *change
	if previous == nil || w.newNames {
		c = w.newChange(fmt.Sprintf("%s.%d", w.file, version), version)
		w.observe(w, w.other, c) // This lets the other mount cache the file's absence.
	} else {
		c = w.newChange(previous.name, previous.version+1)
	}

	var err error
	var action string
	start := time.Now()

	switch {
	case previous == nil || w.newNames || previous.content == nil:
		c.tested = w.write == nil
		action = fmt.Sprintf("created it with version %d (open, write, close)", c.version)
		err = w.overwrite(c)
	case w.removes:
		c.tested = true
		c.content = nil
		action = "removed it"
		err = w.own.remove(c.name)
	default:
		c.tested = true
		c.atomic = w.atomic
		c.sighting = [2]*Event{&previous.last[0].event, &previous.last[1].event}
		action = fmt.Sprintf(w.action, c.version)
		err = w.write(w, c)
	}

	c.event = w.event(w.own, start, "%s", action)
	if err == nil && c.writing != nil {
		c.tested = w.look(w.other, c).outcome != failed
		w.look(w.own, c)
	}

	if err := errors.Join(err, c.closeFiles()); err != nil {
		return nil, err
	}
	return c, nil
}

// closeFiles closes the files that the change holds open, and returns the writer's error.
func (c *change) closeFiles() (err error) {
	if c.writing != nil {
		err = c.writing.Close()
	}
	if c.reader != nil {
		_ = c.reader.Close() // It has written nothing.
	}

	c.writing = nil
	c.reader = nil
	return err
}

func (w *writer) overwrite(c *change) error { return w.own.writeFile(c.name, flagsCreate, c.content) }

func (w *writer) appendLine(c *change) error {
	return w.own.writeFile(c.name, flagsAppend, c.content[len(c.content)-lineBytes:])
}

func (w *writer) renameOver(c *change) error {
	temporary := fmt.Sprintf("%s.new%d", c.name, c.version)
	if err := w.own.writeFile(temporary, flagsCreate, c.content); err != nil {
		return err
	}
	return w.own.rename(temporary, c.name)
}

func (w *writer) writeAndSync(c *change) (err error) {
	c.writing, err = w.own.open(c.name, flagsCreate)
	if err != nil {
		return err
	}
	if err := c.writing.Write(c.content); err != nil {
		return err
	}
	return c.writing.Sync()
}

func (w *writer) writeUnderReader(c *change) (err error) {
	c.reader, err = w.other.open(c.name, os.O_RDONLY)
	if err != nil {
		return err
	}
	if _, err := readRest(c.reader, nil); err != nil {
		return err
	}

	c.writing, err = w.own.open(c.name, os.O_WRONLY)
	if err != nil {
		return err
	}
	return c.writing.Write(c.content)
}

// read observes the file's content.
func (w *writer) read(s *side, c *change) observation {
	start := time.Now()
	if s == w.other && c.reader != nil {
		data, err := readRest(c.reader, nil)
		result, text := w.classify(c, data, err)
		event := w.event(s, start, "read it through a descriptor that was open before: %s", text)
		return observation{result, event, err}
	}

	data, err := s.readFile(c.name)
	result, text := w.classify(c, data, err)
	return observation{result, w.event(s, start, "opened and read it: %s", text), err}
}

// classify returns the outcome of a read, and describes what it returned.
func (w *writer) classify(c *change, data []byte, err error) (outcome, string) {
	if err != nil {
		return c.classifyError(err)
	}

	switch version := w.layout.wholeVersion(c.name, data, c.version); {
	case version == c.version:
		return current, fmt.Sprint("version ", version)
	case version > 0:
		return earlier, fmt.Sprint("version ", version)
	}

	text := w.layout.describe(c.name, data, c.version)
	isBeginning := bytes.HasPrefix(c.content, data)
	switch {
	case isBeginning && !c.atomic && len(data)%pageBytes == 0:
		return earlier, text // A file that is written in place starts empty, and grows by pages.
	case !isBeginning && bytes.Contains(data, fmt.Appendf(nil, "v%010d", c.version)):
		return mixed, text
	}
	return partial, text
}

func (c *change) classifyError(err error) (outcome, string) {
	switch {
	case !errors.Is(err, fs.ErrNotExist):
		return failed, brief(err)
	case c.content == nil:
		return current, "no such file"
	}
	return absent, "no such file"
}

// stat observes the file's size.
func (w *writer) stat(s *side, c *change) observation {
	start := time.Now()
	size, err := s.size(c.name)

	result := earlier
	text := fmt.Sprintf("%d bytes", size)
	if err != nil {
		result, text = c.classifyError(err)
	} else if size == int64(len(c.content)) {
		result = current
	}
	return observation{result, w.event(s, start, "called stat: %s", text), err}
}

// list observes whether the file's directory lists it.
func (w *writer) list(s *side, c *change) observation {
	start := time.Now()
	names, err := s.list(path.Dir(c.name))
	if err == nil && !slices.Contains(names, path.Base(c.name)) {
		err = fs.ErrNotExist
	}

	result, text := current, "the file is there"
	if err != nil {
		result, text = c.classifyError(err)
	} else if c.content == nil {
		result = earlier
	}
	return observation{result, w.event(s, start, "listed its directory: %s", text), err}
}

// look observes the file through one mount, and records any anomaly.
func (w *writer) look(s *side, c *change) observation {
	o := w.observe(w, s, c)
	before := c.last[s.index]
	c.last[s.index] = o
	sighting := c.sighting[s.index]

	switch {
	case o.outcome == failed:
		w.tally.countError(s, o.err)
	case o.outcome == current:
		if before.outcome == earlier || before.outcome == absent {
			c.delay.AtMostSeconds = max(c.delay.AtMostSeconds, o.event.EndSeconds-c.event.EndSeconds)
		}
		if c.content != nil {
			c.sighting[s.index] = &o.event
		}
	case o.outcome == absent && sighting != nil:
		c.found[VanishedFile] = newWitness(c.name, expectedFile, *sighting, c.event, o.event)
	case o.outcome == absent || o.outcome == earlier:
		c.found[StaleRead] = newWitness(c.name, c.expected(), c.event, o.event)
		c.delay.AtLeastSeconds = o.event.StartSeconds - c.event.EndSeconds
	default:
		c.found[TornRead] = newWitness(c.name, c.expected(), c.event, o.event)
	}
	return o
}

func (c *change) expected() string {
	if c.content == nil {
		return "no such file"
	}
	return fmt.Sprintf("version %d, of %d bytes", c.version, len(c.content))
}

// settle observes the file until both mounts have shown the change, and reports whether they did
// within the wait.
func (w *writer) settle(ctx context.Context, c *change) bool {
	lagging := []*side{w.other, w.own}
	w.poll(ctx, func() bool {
		lagging = slices.DeleteFunc(lagging, func(s *side) bool { return w.look(s, c).outcome == current })
		return len(lagging) == 0 || w.tally.stoppedEarly
	})

	if len(lagging) > 0 && ctx.Err() == nil && !w.tally.stoppedEarly {
		w.judgeUnsettled(c)
	}

	if c.tested && (len(lagging) == 0 || len(c.found) > 0) {
		c.tested = false // It counts only once.
		w.tally.countChecked()
	}
	return len(lagging) == 0
}

// judgeUnsettled decides what has become of a change that a mount did not show within the wait.
func (w *writer) judgeUnsettled(c *change) {
	other := w.look(w.other, c)
	own := w.look(w.own, c)

	_, vanished := c.found[VanishedFile]
	isGone := vanished && own.outcome == absent
	lacksChange := func(o observation) bool { return slices.Contains([]outcome{earlier, absent, partial}, o.outcome) }
	if lacksChange(own) && lacksChange(other) && !isGone && !w.isHiddenByCache(c) {
		// The loss explains everything else that the mounts have shown.
		c.found = map[Kind]Witness{LostWrite: newWitness(c.name, c.expected(), c.event, other.event, own.event)}
		c.delay = Delay{}
		return
	}

	for _, s := range w.sides {
		switch o := c.last[s.index]; {
		case o.outcome == failed:
			w.tally.giveUp(s, o.err)
		case o.outcome == earlier, o.outcome == absent && c.sighting[s.index] == nil:
			c.unseen = true
		}
	}
}

// isHiddenByCache reports whether a change that no mount shows has nonetheless taken effect. It
// moves the file to a name for which nothing can be cached.
func (w *writer) isHiddenByCache(c *change) bool {
	moved := c.name + ".moved"
	err := w.own.rename(c.name, moved)
	if c.content == nil {
		return errors.Is(err, fs.ErrNotExist)
	}

	data, err := w.own.readFile(moved) // This fails too if the rename has.
	return err == nil && bytes.Equal(data, c.content)
}
