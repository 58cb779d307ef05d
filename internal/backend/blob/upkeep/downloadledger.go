package upkeep

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// downloadLedger keeps the sampleState of each bucket, and so counts what scrubs and catching up have spent of its ScrubBudget.
// Safe for concurrent use.
type downloadLedger struct {
	o  *Options
	mu sync.Mutex // held to change a state
}

// state returns a bucket's state in the current budget period. An unreadable record begins again.
func (l *downloadLedger) state(ctx context.Context, id fsapi.DriveID) (st sampleState, err error) {
	if _, err = l.o.Meta.SettingJSON(ctx, sampleSetting+id.String(), "the sample of a bucket", &st); errors.Is(err, fsapi.Corrupt) {
		st, err = sampleState{}, nil
	}
	if now := l.o.Clock.Now(); now.Sub(time.UnixMilli(st.Period)).Abs() >= budgetPeriod { // a clock that is set back a little grants nothing
		st.Period, st.Spent = now.UnixMilli(), 0
	}
	return st, err
}

// change lets fn change a bucket's state, and stores it if fn returns true.
func (l *downloadLedger) change(ctx context.Context, id fsapi.DriveID, fn func(*sampleState) bool) (stored bool, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	st, err := l.state(ctx, id)
	if err != nil || !fn(&st) {
		return false, err
	}
	err = l.o.Meta.PutSettingJSON(ctx, sampleSetting+id.String(), st)
	return err == nil, err
}

// charge takes bytes from a bucket's budget, unless it would exceed limit then. It does so durably and before the download,
// so that a server that keeps crashing spends no more.
func (l *downloadLedger) charge(ctx context.Context, id fsapi.DriveID, bytes, limit int64) (bool, error) {
	return l.change(ctx, id, func(st *sampleState) bool {
		st.Spent += bytes
		return st.Spent <= limit
	})
}
