package recovery

import (
	"context"
	"errors"
	"time"

	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/age"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// A rollback finds its moment by the stamps of the batches. Stamps never decrease, so once the clock has been ahead, all later
// ones carry that date until it really comes. The dates that the batches record every minute then take their place (D29).

// loadMoment fills s with the state at s.at.
func (r *rebuild) loadMoment(ctx context.Context, s *staged, from []drive.Drive) error {
	now := r.Clock.Now()
	m := moment{at: s.at}
	// A drive that cannot be listed is reported by the restore.
	if newest, _ := checkpoint.NewestStamp(ctx, from, r.Keys.StoreKey()); isAhead(newest.Time(), now) && !s.at.After(now) {
		var next kv.Seq
		err := (&checkpoint.Gap{}).Later(from, r.Keys.StoreKey())(ctx, func(b kv.Batch) error {
			if b.Seq != next { // the missing batches may have had a later date
				m.date = time.Time{}
			}
			next = b.Seq + 1
			return m.observe(b.Stamp, meta.DateOf(b), now)
		})
		if err != nil && !errors.Is(err, checkpoint.ErrStop) {
			return err
		}
	}
	if m.until.Time().After(s.at) {
		s.asOf = m.reached.UTC()
		err := r.loadLog(ctx, s, from, func(ctx context.Context, from []drive.Drive, key []byte, apply func(kv.Batch) error) (checkpoint.Restored, error) {
			return checkpoint.RestoreUntil(ctx, from, key, m.until, apply)
		})
		if err == nil && s.end.Stamp < m.until {
			return fsapi.Errorf(fsapi.NotExist, "the metadata has a gap before that time, and the clock was wrong at the last change before the gap. "+
				"To go back to that change, give --at %s", s.end.Stamp.Time().UTC().Format(time.RFC3339Nano))
		}
		return err
	}
	err := r.loadLog(ctx, s, from, func(ctx context.Context, from []drive.Drive, key []byte, apply func(kv.Batch) error) (checkpoint.Restored, error) {
		return checkpoint.RestoreAt(ctx, from, key, s.at, apply)
	})
	if err != nil {
		return err
	}
	return refuseMisdated(&s.end, s.at, now)
}

func isAhead(t, now time.Time) bool { return t.Sub(now) > age.MaxSkew }

// moment searches batches, in their order, for the last one that was certainly committed up to a time.
type moment struct {
	at      time.Time
	until   clock.Stamp // the result so far; 0: none
	reached time.Time   // up to which the result has all changes

	date     time.Time   // the last one that a batch had; zero: none, or it was wrong
	previous clock.Stamp // the result before the batches with the stamp until
}

// observe takes the next batch, whose date may be zero. It returns checkpoint.ErrStop if no later one can matter.
func (m *moment) observe(stamp clock.Stamp, date, now time.Time) error {
	dated := !date.IsZero()
	if dated && isAhead(date, now) {
		m.date = time.Time{}
	} else if dated {
		m.date = date
	}
	latest := m.date // at which the batch can have been committed
	if !dated {
		latest = latest.Add(age.Resolution)
	}
	switch {
	case m.date.IsZero(): // a later date may vouch for it
		return nil
	case !latest.After(m.at):
		if stamp != m.until {
			m.previous = m.until
		}
		m.until, m.reached = stamp, latest
		return nil
	case stamp == m.until: // batches with one stamp are restored together or not at all
		m.until = m.previous
	}
	return checkpoint.ErrStop
}

// refuseMisdated fails if a rollback has stopped at a change that is dated in the future. It would silently drop changes that
// were made before the requested time.
func refuseMisdated(res *checkpoint.Restored, at, now time.Time) error {
	reached, next := res.Stamp.Time().UTC(), res.Next.Time().UTC()
	if !isAhead(next, now) || !at.After(reached) || at.After(now) {
		return nil
	}
	return fsapi.Errorf(fsapi.Invalid,
		"the server's clock was ahead at that time, so the changes after %[1]s are dated %[2]s or later. "+
			"Give a time after the clock was corrected, or drop all of them with --at %[1]s", reached.Format(time.RFC3339Nano), next.Format(time.DateOnly))
}
