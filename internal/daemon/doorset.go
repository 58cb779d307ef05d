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

// adjuster is a door that follows some changes of the configuration while it runs.
type adjuster interface {
	// adjust is called at each change. done says that the door need not be opened again.
	adjust(ctx context.Context, was, now *config.Config) (done bool, err error)
}

// retirer is a door that may finish its requests while its successor serves.
type retirer interface {
	// Retire frees the door's port, and takes no more requests. Shutdown follows.
	Retire()
}

// retireGrace is how long the requests of a retired door may go on.
const retireGrace = time.Minute

// doorSet opens doors in order, and opens each again when the configuration that it has read changes. After
// open it is safe for concurrent use.
type doorSet struct {
	log      *slog.Logger
	slots    []*doorSlot
	unfollow func() // nil before open

	retired    sync.WaitGroup
	ending     context.Context // ends when the set is shut
	endRetired context.CancelFunc

	mu sync.Mutex // guards the doors of the slots
}

// doorSlot is the place of one door in a doorSet.
type doorSlot struct {
	section string // one of config.Doors, tls or discovery; "": the door never reopens
	open    func(context.Context, *config.Config) (door, error)

	door   door           // nil: closed
	with   *config.Config // that it follows; nil: it failed to open
	failed string         // the last error that was logged
}

// add adds a door. open returns nil if the configuration wants none; what it returns with an error is shut
// down. It may be called again after Shutdown.
func (ds *doorSet) add(section string, open func(context.Context, *config.Config) (door, error)) {
	ds.slots = append(ds.slots, &doorSlot{section: section, open: open})
}

// open opens all doors, and has them follow the configuration until shut. A door that a shared setting keeps
// from opening is left to live.Trouble, and tried again.
func (ds *doorSet) open(ctx context.Context, live *config.Live) error {
	ds.ending, ds.endRetired = context.WithCancel(context.Background())
	c := live.Now()
	for _, s := range ds.slots {
		if err := ds.openSlot(ctx, s, c); err != nil && (s.section == "" || !c.Shares(s.section)) {
			return err
		}
	}
	ds.unfollow = live.Follow(func(_ context.Context, now *config.Config) error { return ds.follow(ctx, now) })
	return nil
}

func (ds *doorSet) openSlot(ctx context.Context, s *doorSlot, c *config.Config) error {
	d, err := s.open(ctx, c)
	if err != nil && d != nil && s.section != "" {
		err, d = errors.Join(err, shutDoor(d)), nil
	}
	ds.mu.Lock()
	defer ds.mu.Unlock()
	if s.door, s.with = d, c; err != nil {
		s.with = nil
	}
	return err
}

// follow closes the doors whose configuration has changed, and then opens them: one may get the port of another.
func (ds *doorSet) follow(ctx context.Context, now *config.Config) error {
	var errs []error
	for _, s := range ds.slots {
		done, err := false, error(nil)
		if a, ok := s.door.(adjuster); ok {
			done, err = a.adjust(ctx, s.with, now)
		}
		switch {
		case s.with == nil || s.section == "":
		case !done && config.Reopens(s.section, s.with, now):
			ds.closeSlot(s)
		case err == nil:
			s.with = now
		default:
			errs = append(errs, ds.note(s, err))
		}
	}
	for _, s := range ds.slots {
		if s.with == nil && ctx.Err() == nil {
			errs = append(errs, ds.note(s, ds.openSlot(ctx, s, now)))
		}
	}
	return errors.Join(errs...)
}

// note logs an error of a door once, and returns it.
func (ds *doorSet) note(s *doorSlot, err error) error {
	switch {
	case err == nil:
		s.failed = ""
	case err.Error() != s.failed:
		s.failed = err.Error()
		ds.log.Error("a door cannot use the shared settings; trying again", "door", s.section, "err", err)
	}
	return err
}

func (ds *doorSet) closeSlot(s *doorSlot) {
	ds.mu.Lock()
	d := s.door
	s.door, s.with = nil, nil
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

// shut shuts down the doors, the last first. All of them have the time grace for requests
// under way, and each has at least least: one with files that stay open must not use up the time
// of the others, whose clients would be cut off.
func (ds *doorSet) shut(grace, least time.Duration) (errs []error) {
	if ds.unfollow != nil {
		ds.unfollow()
	}
	if ds.endRetired != nil {
		ds.endRetired()
	}
	end := time.Now().Add(grace)
	for _, d := range slices.Backward(ds.list()) {
		ctx, cancel := context.WithTimeout(context.Background(), max(time.Until(end), least))
		errs = append(errs, d.Shutdown(ctx))
		cancel()
	}
	ds.retired.Wait()
	return errs
}
