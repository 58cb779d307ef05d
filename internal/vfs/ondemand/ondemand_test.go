package ondemand

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// place is a volume that answers with its number.
type place struct {
	vfs.FS
	number fsapi.Ino
	closed bool
}

func (p *place) Getattr(context.Context, fsapi.Ino) (fsapi.Attr, error) {
	return fsapi.Attr{Ino: p.number}, nil
}
func (p *place) Watch(func(fsapi.Change)) func() { return func() {} }
func (p *place) Idle() bool                      { return true }
func (p *place) Close(context.Context) error     { p.closed = true; return nil }

// TestSuspendedWhileItOpens suspends a volume that is just being opened, as when it moves: nobody may get to the place
// where it was.
func TestSuspendedWhileItOpens(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		places := []*place{{number: 1}, {number: 2}}
		next := 0
		fs := New(Options{Timeout: time.Minute, Open: func(context.Context) (Volume, error) {
			p := places[next]
			next++
			time.Sleep(time.Second)
			return p, nil
		}})
		got := make(chan fsapi.Ino)
		go func() {
			a, err := fs.Getattr(t.Context(), fsapi.RootIno)
			if err != nil {
				t.Error(err)
			}
			got <- a.Ino
		}()
		synctest.Wait()
		if err := fs.Suspend(t.Context()); err != nil {
			t.Fatal(err)
		}
		if n := <-got; n != 2 || !places[0].closed {
			t.Errorf("place %d answered; the first was closed: %v", n, places[0].closed)
		}
	})
}

// slowClose is a volume whose Close takes a second, and returns err.
type slowClose struct {
	place
	err error
}

func (v *slowClose) Close(context.Context) error { time.Sleep(time.Second); return v.err }

func TestSyncfsAwaitsClose(t *testing.T) {
	for _, c := range []struct{ why, saving, first, second error }{
		{},
		{saving: fsapi.Lost, first: fsapi.Lost},
		{why: fsapi.Closed},
		{why: fsapi.Closed, saving: fsapi.Lost, first: fsapi.Closed, second: fsapi.Closed},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, start := t.Context(), time.Now()
			defer time.Sleep(time.Second)
			fs := New(Options{Timeout: time.Minute, Open: func(context.Context) (Volume, error) { return &slowClose{err: c.saving}, nil }})
			if _, err := fs.Getattr(ctx, fsapi.RootIno); err != nil {
				t.Fatal(err)
			}
			go func() {
				if c.why == nil {
					_ = fs.Suspend(ctx)
				} else {
					_ = fs.Close(ctx, c.why)
				}
			}()
			synctest.Wait()
			for _, want := range []error{c.first, c.second} {
				if err := fs.Syncfs(ctx); !errors.Is(err, want) || time.Since(start) != time.Second {
					t.Errorf("%+v: Syncfs returned %v after %v", c, err, time.Since(start))
				}
			}
		})
	}
}
