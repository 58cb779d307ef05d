package tokens

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
)

// Settings stores tokens and links. It is the settings of the metadata, or a copy of them.
type Settings interface {
	SettingJSON(ctx context.Context, name, what string, v any) (found bool, err error)
	PutSettingJSON(ctx context.Context, name string, v any) error
	Settings(ctx context.Context, prefix string, fn func(name string, value []byte) bool) error
	DeleteSetting(ctx context.Context, name string) error
}

// settingList is a short list stored as JSON in one setting. Safe for concurrent use.
type settingList[T any] struct {
	meta    Settings
	setting string // its key
	what    string // its name in errors

	changing sync.Mutex          // held by change; readers do not wait for its write
	list     atomic.Pointer[[]T] // replaced, never changed in place
	changes  atomic.Uint64       // the number of successful calls of change
}

// Load reads the list from the metadata. A follower calls it again after changes.
func (l *settingList[T]) Load(ctx context.Context) error {
	var list []T
	if _, err := l.meta.SettingJSON(ctx, l.setting, l.what, &list); err != nil {
		return err
	}
	l.list.Store(&list)
	return nil
}

// all returns the list, which the caller must not modify.
func (l *settingList[T]) all() []T {
	return *l.list.Load()
}

// change passes a copy of the list to fn, and stores the result before it takes effect.
func (l *settingList[T]) change(ctx context.Context, fn func([]T) ([]T, error)) error {
	l.changing.Lock()
	defer l.changing.Unlock()
	next, err := fn(slices.Clone(l.all()))
	if err != nil {
		return err
	}
	if err := l.meta.PutSettingJSON(ctx, l.setting, next); err != nil {
		return err
	}
	l.list.Store(&next)
	l.changes.Add(1)
	return nil
}
