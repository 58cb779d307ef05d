package remote_test

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/ondemand"
	"github.com/strakefs/strake/internal/vfs/remote"
	"github.com/strakefs/strake/internal/vfs/vfstest"
	"github.com/strakefs/strake/test/harness"
)

// onDemand is a client that connects when it is used.
func (r *rig) onDemand(patience time.Duration) *ondemand.FS {
	start := time.Now()
	fs := ondemand.New(ondemand.Options{Timeout: patience, NoTimeout: isPatient, Open: func(ctx context.Context) (ondemand.Volume, error) {
		return remote.Open(ctx, remote.Options{Dial: r.dial, Timeout: patience, NoTimeout: isPatient, SinceBoot: func() time.Duration { return time.Hour + time.Since(start) }})
	}})
	r.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), harness.Timeout)
		defer cancel()
		if err := fs.Close(ctx, fsapi.Errorf(fsapi.Closed, "the test is over")); err != nil && !r.Failed() {
			r.Errorf("close: %v", err)
		}
	})
	return fs
}

func isPatient(ctx context.Context) bool { return vfs.CallerOf(ctx).Door == "disk" }

// TestPatientCallsWait: calls that are exempt from the timeout succeed when the server is back, or end with their context.
func TestPatientCallsWait(t *testing.T) { synctest.Test(t, patientCallsWait) }

func patientCallsWait(t *testing.T) {
	r := newRig(t)
	ctx := vfs.WithCaller(t.Context(), vfs.Caller{Door: "disk"})
	fs, fresh := r.onDemand(time.Second), r.onDemand(time.Second)
	_, f, err := fs.Create(ctx, fsapi.Root, fsapi.RootIno, "disk", vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o600}, vfs.OpenWrite)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	r.stop()
	synctest.Wait()
	calls := map[string]func(context.Context) error{
		"write": func(ctx context.Context) error {
			_, err := f.WriteAt(ctx, []byte("x"), 0)
			return err
		},
		"sync": func(ctx context.Context) error { return f.Sync(ctx, true) },
		"the first call": func(ctx context.Context) error {
			_, err := fresh.Lookup(ctx, fsapi.Root, fsapi.RootIno, "disk")
			return err
		},
	}
	for name, call := range calls {
		ending, cancel := context.WithCancel(ctx)
		time.AfterFunc(time.Minute, cancel)
		if err := call(ending); fsapi.KindOf(err) != fsapi.Interrupted {
			t.Errorf("%s, cancelled: %v", name, err)
		}
	}
	var waiting sync.WaitGroup
	for name, call := range calls {
		waiting.Go(func() {
			if err := call(ctx); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		})
	}
	time.Sleep(10 * time.Minute)
	r.start()
	waiting.Wait()
}

// TestOnDemand runs the suite while the volume is closed whenever nobody uses it.
func TestOnDemand(t *testing.T) {
	vfstest.Run(t, func(t *testing.T) vfs.FS {
		fs := newRig(t).onDemand(time.Minute)
		stop := make(chan struct{})
		var closer sync.WaitGroup
		closer.Go(func() {
			for {
				select {
				case <-stop:
					return
				case <-time.After(time.Millisecond):
					if _, err := fs.CloseIfIdle(context.Background(), 0); err != nil {
						t.Errorf("close: %v", err)
					}
				}
			}
		})
		t.Cleanup(func() { close(stop); closer.Wait() })
		return fs
	}, vfstest.Caps{})
}

// TestUnsentCallsTimeOut: calls of a volume whose server is unreachable end after a time, and work again when it is back.
func TestUnsentCallsTimeOut(t *testing.T) { synctest.Test(t, unsentCallsTimeOut) }

func unsentCallsTimeOut(t *testing.T) {
	r := newRig(t)
	fs := r.onDemand(10 * time.Millisecond)
	if _, err := fs.Getattr(t.Context(), fsapi.RootIno); err != nil {
		t.Fatal(err)
	}
	fresh := r.onDemand(10 * time.Millisecond)
	r.stop()
	synctest.Wait() // until the client has seen its connection end: a change sent before that has no timeout
	for name, away := range map[string]vfs.FS{"open": fs, "not open yet": fresh} {
		if _, err := away.Mknod(t.Context(), fsapi.Root, fsapi.RootIno, "x", vfs.NewNode{Type: fsapi.TypeDirectory}); fsapi.KindOf(err) != fsapi.TimedOut {
			t.Errorf("%s: the server is away, and a call ends with %v", name, err)
		}
	}
	r.start()
	for name, back := range map[string]vfs.FS{"open": fs, "not open yet": fresh} {
		for {
			_, err := back.Getattr(t.Context(), fsapi.RootIno)
			if err == nil {
				break
			}
			if fsapi.KindOf(err) != fsapi.TimedOut {
				t.Fatalf("%s: the server is back, and a call ends with %v", name, err)
			}
		}
	}
	if _, err := fs.Lookup(t.Context(), fsapi.Root, fsapi.RootIno, "x"); fsapi.KindOf(err) != fsapi.NotExist {
		t.Errorf("what was refused was done all the same: %v", err)
	}
}

// TestWatchedVolumeRests: a volume that was watched while it was open is closed when nobody watches any more.
func TestWatchedVolumeRests(t *testing.T) {
	fs := newRig(t).onDemand(time.Minute)
	if _, err := fs.Getattr(t.Context(), fsapi.RootIno); err != nil {
		t.Fatal(err)
	}
	fs.Watch(func(fsapi.Change) {})()
	if open, err := fs.CloseIfIdle(t.Context(), 0); open || err != nil {
		t.Errorf("open: %v, %v", open, err)
	}
}

// TestSentChangeAwaitsItsOutcome: a change that may have reached the server does not time out, since its caller would take it for not made.
func TestSentChangeAwaitsItsOutcome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		var muted atomic.Bool
		fs := r.client(func(o *remote.Options) {
			o.Timeout = 10 * time.Millisecond
			o.Dial = func(ctx context.Context) (net.Conn, error) {
				c, err := r.dial(ctx)
				return mute{c, &muted}, err
			}
		})
		muted.Store(true)
		made := make(chan error, 1)
		go func() {
			_, err := fs.Mknod(t.Context(), fsapi.Root, fsapi.RootIno, "x", vfs.NewNode{Type: fsapi.TypeDirectory})
			made <- err
		}()
		synctest.Wait()
		muted.Store(false)
		r.away(3 * time.Second)
		r.ok(<-made)
	})
}
