package daemon

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/config"
)

// adjuster is a door that can apply some configuration changes without being reopened.
type adjuster interface {
	// adjust is called at each change. It returns true if the door need not be reopened.
	adjust(ctx context.Context, was, now *config.Config) (done bool, err error)
}

// retirer is a door that may finish its requests while its successor serves.
type retirer interface {
	// Retire frees the door's port, and takes no more requests. Shutdown follows.
	Retire()
}

// retireGrace is how long the requests of a retired door may go on.
const retireGrace = time.Minute

// doorSet opens doors in order, and reopens a door when its section of the configuration changes. It is safe for
// concurrent use once open has returned.
type doorSet struct {
	log      *slog.Logger
	slots    []*doorSlot
	tolerant bool   // no door with a section fails open: a leader of voters must not give up its term for one
	unfollow func() // nil before open

	retired    sync.WaitGroup
	ending     context.Context // ends when the set is shut
	endRetired context.CancelFunc

	mu sync.Mutex // guards the doors of the slots
}

// doorSlot holds the state of one door across reopenings.
type doorSlot struct {
	section string // one of config.Doors, tls, discovery or containerd; "": the door never reopens
	open    func(context.Context, *config.Config) (door, error)

	door   door           // nil: closed
	cfg    *config.Config // the configuration in effect; nil if the slot must be opened again
	failed string         // the last error that was logged
}

// add registers a door. open has the contract of an opener, and is called again for each reopening.
func (ds *doorSet) add(section string, open func(context.Context, *config.Config) (door, error)) {
	ds.slots = append(ds.slots, &doorSlot{section: section, open: open})
}

// open opens all doors, and applies configuration changes until shut. If a door fails because of a shared setting
// (one from 'strake config set'), or the set is tolerant, the server still starts: live.Trouble reports the error, and
// the door is retried.
func (ds *doorSet) open(ctx context.Context, live *config.Live) error {
	ds.ending, ds.endRetired = context.WithCancel(context.Background())
	c := live.Now()
	for _, s := range ds.slots {
		if err := ds.openSlot(ctx, s, c); err != nil && (s.section == "" || !ds.tolerant && !c.Shares(s.section)) {
			return err
		}
	}
	ds.unfollow = live.Follow(func(_ context.Context, now *config.Config) error { return ds.reconfigure(ctx, now) })
	return nil
}

func (ds *doorSet) openSlot(ctx context.Context, s *doorSlot, c *config.Config) error {
	d, err := s.open(ctx, c)
	if err != nil && d != nil && s.section != "" {
		err, d = errors.Join(err, shutDoor(d)), nil
	}
	ds.mu.Lock()
	defer ds.mu.Unlock()
	if s.door, s.cfg = d, c; err != nil {
		s.cfg = nil
	}
	return err
}

// reconfigure closes all doors whose configuration has changed before it reopens any, because one door may take
// over the port of another.
func (ds *doorSet) reconfigure(ctx context.Context, now *config.Config) error {
	var errs []error
	for _, s := range ds.slots {
		done, err := false, error(nil)
		if a, ok := s.door.(adjuster); ok {
			done, err = a.adjust(ctx, s.cfg, now)
		}
		switch {
		case s.cfg == nil || s.section == "":
		case !done && config.Reopens(s.section, s.cfg, now):
			ds.closeSlot(s)
		case err == nil:
			s.cfg = now
		default:
			errs = append(errs, ds.logOnce(s, err))
		}
	}
	for _, s := range ds.slots {
		if s.cfg == nil && ctx.Err() == nil {
			errs = append(errs, ds.logOnce(s, ds.openSlot(ctx, s, now)))
		}
	}
	return errors.Join(errs...)
}

// logOnce logs a door's error unless it repeats the previous one, and returns it.
func (ds *doorSet) logOnce(s *doorSlot, err error) error {
	switch {
	case err == nil:
		s.failed = ""
	case err.Error() != s.failed:
		s.failed = err.Error()
		ds.log.Error("a door cannot use its settings; trying again", "door", s.section, "err", err)
	}
	return err
}

func (ds *doorSet) closeSlot(s *doorSlot) {
	ds.mu.Lock()
	d := s.door
	s.door, s.cfg = nil, nil
	ds.mu.Unlock()
	end := func() {
		if err := shutDoor(d); err != nil {
			ds.log.Warn("a door did not close cleanly", "door", s.section, "err", err)
		}
	}
	switch r := d.(type) {
	case nil:
	case retirer:
		r.Retire()
		ds.retired.Go(func() {
			grace, cancel := context.WithTimeout(ds.ending, retireGrace)
			defer cancel()
			<-grace.Done()
			end()
		})
	default:
		end()
	}
}

func shutDoor(d door) error {
	ctx, cancel := context.WithTimeout(context.Background(), doorGrace)
	defer cancel()
	return d.Shutdown(ctx)
}

// list returns the open doors, in the order of opening.
func (ds *doorSet) list() (open []door) {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	for _, s := range ds.slots {
		if s.door != nil {
			open = append(open, s.door)
		}
	}
	return open
}

// shut shuts the doors down in reverse order. They share the time grace for running requests, but each gets at
// least minGrace. Otherwise a door with open files could use up the time, and the other doors' clients would be
// cut off.
func (ds *doorSet) shut(grace, minGrace time.Duration) (errs []error) {
	if ds.unfollow != nil {
		ds.unfollow()
	}
	if ds.endRetired != nil {
		ds.endRetired()
	}
	end := time.Now().Add(grace)
	for _, d := range slices.Backward(ds.list()) {
		ctx, cancel := context.WithTimeout(context.Background(), max(time.Until(end), minGrace))
		errs = append(errs, d.Shutdown(ctx))
		cancel()
	}
	ds.retired.Wait()
	return errs
}
