package checkpoint

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// refresh takes note of drives that came or went. REQUIRES busy.
func (s *Shipper) refresh() {
	now := map[fsapi.DriveID]bool{}
	drives, unnamed := s.selection.chosen(s.ctx, s.places)
	for _, d := range drives {
		id := d.Info().ID
		now[id] = true
		if p := s.places[id]; p == nil || p.d != d { // new, or opened again
			s.places[id] = &place{d: d, behind: true}
		}
		s.places[id].unnamed = unnamed[id]
	}
	for id := range s.places {
		if !now[id] {
			delete(s.places, id)
		}
	}
}

// sorted are the places in a fixed order. REQUIRES busy.
func (s *Shipper) sorted() []*place {
	return slices.SortedFunc(maps.Values(s.places), func(a, b *place) int { return cmp.Compare(a.d.Info().ID, b.d.Info().ID) })
}

// up are the places that lack nothing, and of which nothing is asked. REQUIRES
// busy.
func (s *Shipper) up() []*place {
	return slices.DeleteFunc(s.sorted(), func(p *place) bool { return p.behind || !p.idle() })
}

// tryAll runs fn for the drives of places at once, notes failures, and returns
// the places where it went well. Once it went well with one, the others get
// Patience more: those that do not answer are left behind. fn must not touch
// the place. REQUIRES busy.
func (s *Shipper) tryAll(ctx context.Context, list []*place, fn func(context.Context, *place) error) (good []*place) {
	limited, cancel := context.WithCancel(drive.Essential(ctx))
	defer cancel()
	type answer struct {
		p   *place
		err error
	}
	back := make(chan answer, len(list))
	waiting := map[*place]bool{}
	for _, p := range list {
		waiting[p] = true
		p.start(&s.jobs, func() { back <- answer{p, fn(limited, p)} })
	}
	var late <-chan time.Time
	for len(waiting) > 0 {
		select {
		case a := <-back:
			delete(waiting, a.p)
			a.p.running = nil // it has ended but for closing its channel
			if a.err != nil {
				a.p.failed(a.err)
				continue
			}
			good = append(good, a.p)
			if late == nil {
				late = time.After(s.o.Patience)
			}
		case <-late:
			for p := range waiting {
				p.failed(slow(p.d))
			}
			return good
		}
	}
	return good
}

// slow is the error of a drive that holds up the others.
func slow(d drive.Drive) error {
	return fsapi.Errorf(fsapi.TimedOut, "drive %s is much slower than another or does not answer: it catches up separately", d.Info().Name)
}

// start runs fn in a goroutine; until it ends no other call is made for the
// place. REQUIRES busy.
func (p *place) start(jobs *sync.WaitGroup, fn func()) {
	done := make(chan struct{})
	p.running = done
	jobs.Go(func() {
		defer close(done)
		fn()
	})
}

// idle reports whether nothing is being done for the place. REQUIRES busy.
func (p *place) idle() bool {
	if p.running == nil {
		return true
	}
	select {
	case <-p.running:
		p.running = nil
		return true
	default:
		return false
	}
}

func (p *place) failed(err error) {
	p.behind, p.err = true, err
	p.full = p.full || errors.Is(err, fsapi.NoSpace)
	p.pause = min(max(2*p.pause, firstPause), lastPause)
	p.retry = time.Now().Add(p.pause)
}

func (p *place) healed() {
	p.behind, p.err, p.pause, p.retry = false, nil, 0, time.Time{}
}

// catchUp starts to bring places that are behind, and whose time has come, up
// to what the log is, each by itself. It waits for them only while no other
// place could take a group, and then Patience after the first. REQUIRES busy.
func (s *Shipper) catchUp(ctx context.Context) {
	s.collect()
	for again := true; again; {
		wait := len(s.up()) == 0
		var running []*place
		for _, p := range s.sorted() {
			if p.behind && p.idle() && !time.Now().Before(p.retry) {
				s.launchCatchUp(p)
			}
			if p.job != nil {
				running = append(running, p)
			}
		}
		if wait {
			s.await(ctx, running)
		}
		s.collect()
		// What was running may have begun before the log became another.
		again = wait && len(s.up()) == 0 && ctx.Err() == nil && slices.ContainsFunc(running, func(p *place) bool { return p.idle() && p.err == nil })
	}
}

// await waits for the places' jobs, or Patience after the first that went well.
// REQUIRES busy.
func (s *Shipper) await(ctx context.Context, list []*place) {
	var late <-chan time.Time
	back := make(chan *place, len(list))
	stop := make(chan struct{})
	defer close(stop)
	for _, p := range list {
		done := p.running
		s.jobs.Go(func() {
			select {
			case <-done:
				back <- p
			case <-stop:
			}
		})
	}
	for range list {
		select {
		case p := <-back:
			if late == nil && p.job.err == nil {
				late = time.After(s.o.Patience)
			}
		case <-late:
			return
		case <-ctx.Done():
			return
		}
	}
}

// collect takes note of catch-ups that ended. A log that nobody has whole is
// restarted. REQUIRES busy.
func (s *Shipper) collect() {
	for _, p := range s.sorted() {
		if p.job == nil || !p.idle() {
			continue
		}
		j := p.job
		p.job = nil
		if j.keyring != nil {
			p.keyring = string(j.keyring)
		}
		p.measured = j.measured
		want := s.wanted()
		lost := errors.Is(j.err, errLost) || errors.Is(j.err, errAway)
		switch {
		case lost && !slices.Contains(want, j.lost): // it was replaced meanwhile
			p.retry = time.Time{}
		case errors.Is(j.err, errLost):
			s.restart("no drive has " + j.lost.name() + " whole")
			p.retry = time.Time{}
		case lost && !slices.ContainsFunc(s.sorted(), func(o *place) bool { return !o.behind || o.job != nil }): // nor will anybody else have it soon
			s.restart("the drives that have " + j.lost.name() + " are unreachable")
			p.retry = time.Time{}
		case j.err != nil:
			p.failed(j.err)
			if j.again {
				p.retry = time.Time{}
			}
			if !p.said {
				p.said = true
				s.o.Log.Warn("the metadata's copy on a drive is behind; trying again until it is not", "drive", p.d.Info().Name, "err", j.err)
			}
		default:
			p.held = j.held
			if j.based {
				p.seq = j.seq
			}
			if p.said {
				p.said = false
				s.o.Log.Info("the metadata's copy on a drive is kept up again", "drive", p.d.Info().Name)
			}
			p.healed()
			p.behind = !slices.Equal(want, j.want)
		}
	}
}

// wanted are the blobs that make up the log. REQUIRES busy.
func (s *Shipper) wanted() []object {
	var list []object
	if s.base != nil {
		list = append(list, *s.base)
	}
	for _, g := range s.groups {
		list = append(list, g.object)
	}
	return list
}

// catchUpJob makes one drive hold what the log was when it began: blobs it lacks
// are copied from another drive; then, if there is a checkpoint, what is
// neither wanted nor kept of the past goes. The fields down to putKeyring are
// set before it starts, the others while it runs.
type catchUpJob struct {
	key        []byte
	d          drive.Drive
	others     []drive.Drive
	want       []object
	based      bool
	seq        kv.Seq // the newest batch in want
	keep       retention
	epoch      uint64
	size       int64 // bytes of want
	full       bool  // the drive refused a blob for lack of room
	measure    bool  // its capacity is not known otherwise
	keyringWas string
	putKeyring func(context.Context, drive.Drive, string) ([]byte, error) // Options.putKeyring; nil: there is no keyring

	again    bool   // a Flush came while it ran: if it fails, it is tried again at once
	keyring  []byte // what was set or found in place
	held     map[object]holding
	measured drive.Capacity
	lost     object // with errLost and errAway
	err      error
}

// launchCatchUp starts the job of a place that is idle. REQUIRES busy.
func (s *Shipper) launchCatchUp(p *place) {
	j := &catchUpJob{
		key: s.o.Key, d: p.d, want: s.wanted(), based: s.base != nil, seq: s.shipped(), keep: s.retention(p),
		keyringWas: p.keyring, held: maps.Clone(p.held), epoch: s.epoch, size: s.size + s.since, full: errors.Is(p.err, fsapi.NoSpace),
	}
	if in := p.d.Info(); s.o.Capacity != nil && in.Kind == "dir" { // measuring a bucket may list it
		_, known := s.o.Capacity(in.ID)
		j.measure = !known
	}
	if s.o.Keyring != nil {
		j.putKeyring = s.o.putKeyring
	}
	for _, o := range s.sorted() {
		if o != p {
			j.others = append(j.others, o.d)
		}
	}
	p.job, p.keyring = j, ""
	p.start(&s.jobs, func() { j.err = j.run(drive.Essential(s.ctx)) })
}

func (j *catchUpJob) run(ctx context.Context) error {
	have := map[object]int64{}
	if err := list(ctx, j.d, func(o object, size int64) { have[o] = size }); err != nil {
		return err
	}
	if j.full {
		if err := j.shed(ctx, have); err != nil {
			return err
		}
	}
	for _, o := range j.want {
		if _, ok := have[o]; ok {
			delete(have, o)
			continue
		}
		err := j.fetch(ctx, o)
		if j.full && j.based && o == *j.keep.base && errors.Is(err, fsapi.NoSpace) && j.displace(ctx, have) {
			err = j.fetch(ctx, o)
		}
		if err != nil {
			return err
		}
	}
	if j.measure {
		if c, err := j.d.Capacity(ctx); err == nil {
			j.measured, j.keep.bytes = c, pastWithin(j.keep.bytes, c)
		}
	}
	if j.based {
		if err := j.tidy(ctx, have); err != nil {
			return err
		}
	}
	return j.copyKeyring(ctx)
}

// tidy removes what is neither wanted nor kept of the past. unwanted are the
// blobs that are not wanted, with their sizes.
func (j *catchUpJob) tidy(ctx context.Context, unwanted map[object]int64) error {
	held := map[object]holding{}
	for o, size := range unwanted {
		h, known := j.held[o]
		if !known {
			h = holding{size: size}
			if !j.keep.nothing() {
				r, err := open(ctx, j.d, o, j.key)
				if err != nil && fsapi.KindOf(err) != fsapi.Corrupt {
					return err
				}
				if h.bad = err != nil; !h.bad {
					h.stamp = r.stamp
				}
			}
		}
		held[o] = h
	}
	var names []string
	for _, o := range j.keep.surplus(held) {
		names = append(names, o.name())
		delete(held, o)
	}
	j.held = held
	return drive.DeleteMany(ctx, j.d, names)
}

// fetch copies a blob to the drive from any other that has it whole. Where none
// has, the log is broken and a new checkpoint must be made: errLost. errAway is that
// a drive may have it which cannot be read now.
func (j *catchUpJob) fetch(ctx context.Context, o object) error {
	var without, failed []error
	for _, from := range j.others {
		if err := verify(ctx, from, o, j.key); err != nil {
			without = append(without, err)
			continue
		}
		err := copyBlob(ctx, from, j.d, o, j.key)
		if err == nil {
			return nil
		}
		if errors.Is(err, fsapi.NotExist) { // a larger group may have replaced it since it was verified
			if _, err := from.Stat(ctx, o.name()); errors.Is(err, fsapi.NotExist) {
				continue
			}
		}
		failed = append(failed, err)
	}
	if len(failed) > 0 {
		return errors.Join(failed...)
	}
	j.lost = o
	for _, err := range without {
		if !errors.Is(err, fsapi.NotExist) && !errors.Is(err, fsapi.Corrupt) {
			return fmt.Errorf("%w: %w", errAway, err)
		}
	}
	return errLost
}

var (
	errLost = errors.New("no drive has a blob of the log")
	errAway = errors.New("a part of the metadata is on a drive that cannot be read now")
)

const copyBytes = 1 << 20

// copyBlob copies a blob, and verifies the copy.
func copyBlob(ctx context.Context, from, to drive.Drive, o object, key []byte) error {
	b, err := from.Stat(ctx, o.name())
	if err != nil {
		return err
	}
	w, err := to.Create(ctx, o.name(), b.Size)
	if err != nil {
		return err
	}
	defer w.Abort()
	buf := make([]byte, min(copyBytes, b.Size))
	for off := int64(0); off < b.Size; off += int64(len(buf)) {
		part := buf[:min(int64(len(buf)), b.Size-off)]
		if n, err := from.ReadAt(ctx, o.name(), off, part); n < len(part) {
			return err
		}
		if _, err := w.Write(part); err != nil {
			return err
		}
	}
	if err := w.Commit(ctx); err != nil {
		return err
	}
	return verify(ctx, to, o, key)
}

// copyKeyring sets the drive's copy of the keyring where it is not the present
// one.
func (j *catchUpJob) copyKeyring(ctx context.Context) (err error) {
	if j.putKeyring != nil {
		j.keyring, err = j.putKeyring(ctx, j.d, j.keyringWas)
	}
	return err
}

// putKeyring updates a drive's copy of the keyring, and returns it. was is the copy that the Shipper last
// wrote there; "": unknown. Safe for concurrent use.
func (o *Options) putKeyring(ctx context.Context, d drive.Drive, was string) ([]byte, error) {
	if was == "" && o.SalvageKeys != nil {
		if found, err := readSmall(ctx, d, nameKeyring); err == nil { // an unreadable copy must be replaced
			if err := o.SalvageKeys(ctx, found); err != nil {
				return nil, err
			}
		}
	}
	now := o.Keyring()
	if now == nil || was == string(now) {
		return now, nil
	}
	if err := d.Replace(ctx, nameKeyring, now); err != nil {
		return nil, err
	}
	return now, nil
}

// list calls fn for every checkpoint and group on a drive, with its size.
func list(ctx context.Context, d drive.Drive, fn func(object, int64)) error {
	return d.List(ctx, Prefix, "", func(b drive.Blob) error {
		if o, ok := parseName(b.Name); ok {
			fn(o, b.Size)
		}
		return nil
	})
}
