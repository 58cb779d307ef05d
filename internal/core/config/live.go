package config

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Live is the effective configuration of a process: its own, with the shared settings, which change while
// it runs. Safe for concurrent use.
type Live struct {
	own Config
	now atomic.Pointer[Config]

	changing sync.Mutex // held during Set

	mu        sync.Mutex
	invalid   error       // why some shared settings were rejected; guarded by mu
	followers []*follower // guarded by mu
}

// NewLive returns a configuration without shared settings.
func NewLive(own Config) *Live {
	l := &Live{own: own}
	l.now.Store(&l.own)
	return l
}

// Own returns the configuration from the file and flags alone. The caller must not modify it.
func (l *Live) Own() *Config { return &l.own }

// Now returns an immutable snapshot of the effective configuration.
func (l *Live) Now() *Config { return l.now.Load() }

// Set replaces the shared settings, and returns when every follower has acted on them. Trouble reports failures.
func (l *Live) Set(ctx context.Context, s Shared) {
	l.changing.Lock()
	defer l.changing.Unlock()
	now, err := l.own.With(s)
	l.now.Store(&now)
	l.mu.Lock()
	l.invalid = err
	followers := slices.Clone(l.followers)
	l.mu.Unlock()
	for _, f := range followers {
		f.run(ctx)
	}
}

// Trouble returns the joined errors of the settings that are not in effect, or nil.
func (l *Live) Trouble() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	errs := []error{l.invalid}
	for _, f := range l.followers {
		errs = append(errs, f.failed)
	}
	return errors.Join(errs...)
}

// retryInterval is the time after which a follower that failed is called again.
const retryInterval = 5 * time.Second

// Follow calls apply at once and after each Set, one call at a time, in the order in which followers were
// added. While apply returns an error, Trouble has it, and apply is called again every few seconds. No call
// is under way when stop returns.
func (l *Live) Follow(apply func(ctx context.Context, now *Config) error) (stop func()) {
	f := &follower{live: l, apply: apply}
	l.mu.Lock()
	l.followers = append(l.followers, f)
	l.mu.Unlock()
	f.run(context.Background())
	return f.stop
}

// follower is one caller of Follow.
type follower struct {
	live   *Live
	failed error // of the last call; guarded by live.mu

	mu    sync.Mutex                           // held during a call; taken before live.mu
	apply func(context.Context, *Config) error // nil: stopped; guarded by mu
	retry *time.Timer                          // nil: the last call succeeded; guarded by mu
}

func (f *follower) run(ctx context.Context) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.cancelRetry(); f.apply == nil {
		return
	}
	err := f.apply(ctx, f.live.Now())
	if err != nil {
		f.retry = time.AfterFunc(retryInterval, func() { f.run(context.Background()) })
	}
	f.live.mu.Lock()
	defer f.live.mu.Unlock()
	f.failed = err
}

// cancelRetry stops the retry timer. The caller holds f.mu.
func (f *follower) cancelRetry() {
	if f.retry != nil {
		f.retry.Stop()
		f.retry = nil
	}
}

func (f *follower) stop() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.cancelRetry()
	f.apply = nil
	f.live.mu.Lock()
	defer f.live.mu.Unlock()
	f.live.followers = slices.DeleteFunc(f.live.followers, func(other *follower) bool { return other == f })
}
