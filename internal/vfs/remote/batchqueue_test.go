package remote_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/door/session"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// blindRig is a server with a client that writes to the bucket /box.
type blindRig struct {
	*rig
	fs     vfs.FS
	assume vfs.Op
	calls  atomic.Int64
	delay  atomic.Int64 // of each reply, as a time.Duration
}

func newBlindRig(t *testing.T) *blindRig {
	r := &blindRig{rig: newRig(t)}
	r.confirm = func() func(context.Context) error {
		r.calls.Add(1)
		return func(ctx context.Context) error {
			if d := r.delay.Load(); d > 0 {
				return clock.Sleep(ctx, clock.Real, time.Duration(d))
			}
			return nil
		}
	}
	r.stop()
	r.start()
	attrs, err := r.local.Batch(t.Context(), fsapi.Root, []vfs.Op{{Kind: vfs.OpMkdir, Path: "/box"}})
	r.ok(err)
	r.fs, r.assume = r.client(nil), vfs.Op{Kind: vfs.OpAssume, Path: "/box", Data: vfs.BucketDigest(&attrs[0], nil, nil)}
	return r
}

// createAll creates the keys at once, each only if it is absent and with its number as content.
func (r *blindRig) createAll(keys ...string) []error {
	errs := make([]error, len(keys))
	var all sync.WaitGroup
	for i, key := range keys {
		all.Go(func() {
			put := vfs.Op{Kind: vfs.OpPut, Path: "/box/" + key, Data: numbered(i), Parents: true, IfAbsent: true}
			_, errs[i] = r.fs.Batch(r.Context(), &fsapi.Cred{Door: fsapi.ParseDoor("s3")}, []vfs.Op{r.assume, put})
		})
	}
	all.Wait()
	return errs
}

func numbered(i int) []byte {
	b := make([]byte, 4096)
	_, _ = rand.NewChaCha8([32]byte{byte(i)}).Read(b) // it never fails
	return b
}

func (r *blindRig) holds(key string, i int) {
	r.Helper()
	a, err := vfs.Walk(r.Context(), r.local, fsapi.Root, "/box/"+key, false)
	r.ok(err)
	f, err := r.local.Open(r.Context(), fsapi.Root, a.Ino, vfs.OpenRead)
	r.ok(err)
	got := make([]byte, 5000)
	n, err := f.ReadAt(r.Context(), got, 0)
	if r.ok(errors.Join(err, f.Close())); !bytes.Equal(got[:n], numbered(i)) {
		r.Errorf("%s does not have the content of batch %d", key, i)
	}
}

func someKeys(n int) (keys []string) {
	for i := range n {
		keys = append(keys, fmt.Sprint(i%3, "/", i))
	}
	return keys
}

// TestBlindBatchesShareACall: and a transaction, which one that fails neither stops nor joins.
func TestBlindBatchesShareACall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newBlindRig(t)
		r.ok(r.createAll("0/old")[0])
		keys := append(someKeys(32), "0/old", "0/old/below", "same", "same")
		calls, seq := r.calls.Load(), r.engine.LastSeq()
		r.delay.Store(int64(time.Millisecond))
		errs := r.createAll(keys...)
		r.delay.Store(0)
		if calls, commits := r.calls.Load()-calls, r.engine.LastSeq()-seq; calls > 2 || commits > 3 {
			t.Errorf("%d batches took %d calls and %d transactions", len(keys), calls, commits)
		}
		for i, key := range keys[:32] {
			r.ok(errs[i])
			r.holds(key, i)
		}
		if !errors.Is(errs[32], fsapi.Precondition) || !errors.Is(errs[33], fsapi.NotDir) || (errs[34] == nil) == (errs[35] == nil) {
			t.Errorf("an existing key, one below it, and two of the same: %v", errs[32:])
		}
		r.holds("0/old", 0)
	})
}

// TestBlindBatchesHappenOnce: the server commits a group, and its reply is lost. A second execution would find the keys there.
func TestBlindBatchesHappenOnce(t *testing.T) {
	for name, lose := range map[string]func(r *blindRig){
		"connection": func(r *blindRig) { r.cut() },
		"server":     func(r *blindRig) { r.crash(); r.start() },
		"server, to one without groups": func(r *blindRig) {
			r.crash()
			r.through = func(v *session.Volume) { v.FS = struct{ vfs.FS }{v.FS} }
			r.start()
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newBlindRig(t)
				r.ok(r.createAll("old")[0])
				keys, done := append(someKeys(16), "old"), make(chan []error)
				r.delay.Store(int64(time.Hour))
				go func() { done <- r.createAll(keys...) }()
				time.Sleep(200 * time.Millisecond)
				r.holds(keys[7], 7)
				r.delay.Store(0)
				lose(r)
				errs := <-done
				if r.ok(errors.Join(errs[:16]...)); !errors.Is(errs[16], fsapi.Precondition) {
					t.Errorf("the batch that had failed: %v", errs[16])
				}
			})
		})
	}
}

// TestBlindBatchesAndRemoteAck: the sync of the bucket would not wait for a bucket drive, or the whole call would.
func TestBlindBatchesAndRemoteAck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newBlindRig(t)
		r.ok(r.createAll("0/old")[0])
		ackRemote := func(path string) {
			dir, err := vfs.Walk(t.Context(), r.local, fsapi.Root, path, false)
			r.ok(err)
			r.ok(r.local.SetPolicy(t.Context(), fsapi.Root, dir.Ino, policy.Policy{Ack: policy.AckRemote}))
		}
		ackRemote("/box/0")
		r.delay.Store(int64(time.Millisecond))
		for i, err := range r.createAll(someKeys(12)...) {
			if refused := errors.Is(err, fsapi.Precondition); refused != (i%3 == 0) || !refused && err != nil {
				t.Errorf("key %d/%d: %v", i%3, i, err)
			}
		}
		ackRemote("/box")
		_, err := r.fs.Batch(t.Context(), &fsapi.Cred{Door: fsapi.ParseDoor("s3")}, []vfs.Op{r.assume, {Kind: vfs.OpRemove, Path: "/box/1/1"}})
		if !errors.Is(err, fsapi.Precondition) {
			t.Errorf("a deletion: %v", err)
		}
	})
}

// TestBlindVersionOrder: a node whose clock is behind must not put its version under the newest.
func TestBlindVersionOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newBlindRig(t)
		mark := func(at time.Time) error {
			op := vfs.Op{Kind: vfs.OpPutDeleteMarker, To: "/box/k", Target: objectmeta.NewVersionName(at, "", false)}
			_, err := r.fs.Batch(t.Context(), &fsapi.Cred{Door: fsapi.ParseDoor("s3")}, []vfs.Op{r.assume, op})
			return err
		}
		r.ok(mark(time.Now()))
		if err := mark(time.Now().Add(-time.Second)); !errors.Is(err, fsapi.Precondition) {
			t.Errorf("an older id: %v", err)
		}
		r.ok(mark(time.Now().Add(time.Second)))
	})
}
