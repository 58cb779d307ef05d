package meta

import (
	"bytes"
	"context"
	"math"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/age"
)

const (
	// ageClockSetting holds the state of the store's age.Clock.
	ageClockSetting = "age-clock"
	// ageHistorySetting holds its corrections of the date.
	ageHistorySetting = "age-history"
	// retentionClockSetting holds the time of the last SetRetention. It is the only clock that formats before 14 have.
	retentionClockSetting = "retention-clock"
)

// Ages reads the clock that decides every deletion by age, and the end of retention (D29).
func (s *Store) Ages() age.Reading { return s.ages.Read() }

// RetentionNow returns the time at which a retention period begins: see age.Reading.Start.
func (s *Store) RetentionNow() time.Time { return timeOf(s.Ages().Start().UnixNano()) }

// AcceptDate durably declares the machine's date right: see age.Clock.Accept.
func AcceptDate(ctx context.Context, s *Store) error {
	return s.update(ctx, kv.UpdateOptions{Sync: true}, func(w kv.Tx) error {
		s.ages.Accept()
		return putAges(w, s.ages)
	})
}

// SaveDateCorrection durably stores the age clock if the date has jumped forward or been verified since the last call. Call
// it regularly: after a reboot, a jump that no transaction has followed would look like downtime. After a jump, and while the
// date is unverified, it also stores the clock every interval, because running time ends the extensions of locks. Safe
// for concurrent use.
func SaveDateCorrection(ctx context.Context, s *Store, interval time.Duration) error {
	now, saved := s.Ages(), s.savedAges.Load()
	changed := now.Epoch != saved.Epoch || now.Unverified != saved.Unverified
	if due := (now.Epoch != 0 || now.Unverified) && now.Ran-saved.Ran >= interval; !changed && !due {
		return nil
	}
	err := s.update(ctx, kv.UpdateOptions{Sync: true}, func(w kv.Tx) error { return putAges(w, s.ages) })
	if err == nil {
		s.savedAges.Store(&now)
	}
	return err
}

// encodePeriod returns nil for the zero period.
func encodePeriod(p age.Period) []byte {
	if p == (age.Period{}) {
		return nil
	}
	return putUint(putUint(putUint(nil, p.Epoch), uint64(p.Ends)), uint64(p.Lag))
}

// decodePeriod returns the zero period for an empty or malformed value. The lock then ends at its stored date.
func decodePeriod(v []byte) age.Period {
	d := decoder{b: v}
	p := age.Period{Epoch: d.uint(), Ends: time.Duration(d.atMost(math.MaxInt64)), Lag: time.Duration(d.uint())}
	if !d.done() {
		return age.Period{}
	}
	return p
}

// startAges continues the stored clock.
func (s *Store) startAges(r kv.Reader, opts *Options) error {
	o := age.Options{Clock: s.clock, Uptime: opts.Uptime, Boot: opts.Boot, Stepped: opts.Stepped, Unverified: opts.unverified}
	if o.Unverified == nil && opts.Boot != "" { // else the machine is simulated
		o.Unverified = age.MachineUnverified
	}
	v, _, err := r.Get(namedKey(tabSetting, retentionClockSetting))
	if err != nil {
		return err
	}
	d := decoder{b: v}
	if n := d.uint(); d.done() && n <= math.MaxInt64 {
		o.NotBefore = timeOf(int64(n))
	}
	if o.Stored, _, err = r.Get(namedKey(tabSetting, ageClockSetting)); err != nil {
		return err
	}
	o.Stored = bytes.Clone(o.Stored)
	if o.History, _, err = r.Get(namedKey(tabSetting, ageHistorySetting)); err != nil {
		return err
	}
	s.ages = age.New(o)
	s.savedAges.Store(&age.Reading{Unverified: s.Ages().Unverified}) // epoch 0, because New may have found a correction
	return nil
}

func putAges(w kv.Tx, c *age.Clock) error {
	state, err := c.Encode()
	if err != nil {
		return err
	}
	w.Put(namedKey(tabSetting, ageClockSetting), state)
	history, err := c.EncodeHistory()
	if history != nil {
		w.Put(namedKey(tabSetting, ageHistorySetting), history)
	}
	return err
}

// DateOf returns the machine's date at a batch, or zero if the batch does not have it. Such a batch follows the last one that has
// by less than age.Resolution. Unlike the stamps, these dates are right again once a clock that was ahead has been corrected.
func DateOf(b kv.Batch) time.Time {
	key := namedKey(tabSetting, ageClockSetting)
	for _, op := range b.Ops {
		if op.Kind == kv.OpPut && bytes.Equal(op.Key, key) {
			return age.DateOf(op.Value)
		}
	}
	return time.Time{}
}

// datedEngine adds the state of the age clock to a transaction that writes, if the date has moved since the last one.
// A stamp with a wrong date is thus never stored without the clock knowing it, and an idle store writes nothing.
type datedEngine struct {
	kv.Engine
	s        *Store
	storedAt atomic.Int64 // the machine's date, in Unix nanoseconds
}

// Update implements kv.Engine.
func (e *datedEngine) Update(ctx context.Context, o kv.UpdateOptions, fn func(kv.Tx) error) (kv.Seq, error) {
	now, last := e.s.clock.Now().UnixNano(), e.storedAt.Load()
	if last != 0 && time.Duration(now-last).Abs() < age.Resolution {
		return e.Engine.Update(ctx, o, fn)
	}
	seq, err := e.Engine.Update(ctx, o, func(w kv.Tx) error {
		var observer writeObserver
		if err := fn(observer.observe(w)); err != nil || !observer.wrote {
			return err
		}
		return putAges(w, e.s.ages)
	})
	if err == nil && seq != 0 {
		e.storedAt.Store(now)
	}
	return seq, err
}
