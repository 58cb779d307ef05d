package remote_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/relay"
	"github.com/strakefs/strake/internal/vfs/relay/relaytest"
)

// newNear is a rig with a client that leaves with its machine what it writes.
func newNear(t *testing.T) (*rig, vfs.FS) {
	r := newRigWith(t, relaytest.NewNode())
	return r, r.client(by(relay.Options{
		Staging: r.node.StagingBuffer, MinStagedWrite: 1, Pool: rpc.NewPool(64 << 20), Dial: r.dial, IdleTimeout: rpc.IdleTimeout,
	}))
}

// TestReadWhileStored reads what a machine has, which is stored, and dropped there, before the machine is asked.
func TestReadWhileStored(t *testing.T) {
	r, fs := newNear(t)
	want := make([]byte, 1<<20)
	_, _ = rand.Read(want)
	_, f, err := fs.Create(t.Context(), fsapi.Root, fsapi.RootIno, "f", vfs.NewNode{Mode: 0o600}, vfs.OpenRead|vfs.OpenWrite)
	r.ok(err)
	stored := false
	r.node.Reading = func() {
		if !stored {
			stored = true
			r.ok(r.local.FlushAll())
		}
	}
	_, err = f.WriteAt(t.Context(), want, 0)
	r.ok(err)
	got := make([]byte, len(want))
	n, err := f.ReadAt(t.Context(), got, 0)
	r.ok(err)
	if !bytes.Equal(got[:n], want) {
		t.Errorf("read %d bytes, not those that were written", n)
	}
	if !stored {
		t.Error("nothing was with the machine")
	}
	r.ok(f.Close())
}

// TestSilentWriter: a client is silent, and its machine has lost what it wrote. When its session has ended, others read the file without that,
// and it hears of the loss.
func TestSilentWriter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, fs := newNear(t)
		a := put(t, fs, "f", "first")
		r.ok(fs.Syncfs(t.Context()))
		f, err := fs.Open(t.Context(), fsapi.Root, a.Ino, vfs.OpenWrite)
		r.ok(err)
		_, err = f.WriteAt(t.Context(), []byte("second"), 5)
		r.ok(err)
		r.node.StagingBuffer = relay.NewStagingBuffer(0)
		srv := r.server
		r.mu.Lock()
		r.server = nil // no client gets through
		r.mu.Unlock()
		r.cut()
		other, err := r.local.Open(t.Context(), fsapi.Root, a.Ino, vfs.OpenRead)
		r.ok(err)
		got := make([]byte, 20)
		n, err := other.ReadAt(t.Context(), got, 0)
		r.ok(err)
		if string(got[:n]) != "first" {
			t.Errorf("read %q", got[:n])
		}
		r.ok(other.Close())
		r.mu.Lock()
		r.server = srv
		r.mu.Unlock()
		if err := f.Sync(t.Context(), false); fsapi.KindOf(err) != fsapi.Lost {
			t.Errorf("its fsync says %v", err)
		}
		_ = f.Close()
	})
}

// TestRestartWhileAsked: the machine has lost what a client wrote, and the server ends while it asks for that, as somebody else reads the
// file. The client writes it again.
func TestRestartWhileAsked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, fs := newNear(t)
		want := make([]byte, 1<<20)
		_, _ = rand.Read(want)
		a, f, err := fs.Create(t.Context(), fsapi.Root, fsapi.RootIno, "f", vfs.NewNode{Mode: 0o600}, vfs.OpenRead|vfs.OpenWrite)
		r.ok(err)
		_, err = f.WriteAt(t.Context(), want, 0)
		r.ok(err)
		r.node.StagingBuffer = relay.NewStagingBuffer(0)
		srv := r.server
		r.mu.Lock()
		r.server = nil // no client gets through
		r.mu.Unlock()
		r.cut()
		other, err := r.local.Open(t.Context(), fsapi.Root, a.Ino, vfs.OpenRead)
		r.ok(err)
		read := make(chan int)
		go func() {
			n, _ := other.ReadAt(context.Background(), make([]byte, 1), 0)
			read <- n
		}()
		synctest.Wait() // the server has asked
		r.mu.Lock()
		r.server = srv
		r.mu.Unlock()
		r.stop()
		<-read
		r.start()
		got := make([]byte, len(want))
		n, err := f.ReadAt(t.Context(), got, 0)
		r.ok(err)
		if !bytes.Equal(got[:n], want) {
			t.Errorf("read %d bytes, not those that were written", n)
		}
		r.ok(f.Close())
	})
}

// TestSavedAtTheEnd: a server that ends stores everything before it closes the volume, and does not wait for what a machine has lost of a
// client's writes: the client writes that again to the next.
func TestSavedAtTheEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, fs := newNear(t)
		want := make([]byte, 1<<20)
		_, _ = rand.Read(want)
		_, f, err := fs.Create(t.Context(), fsapi.Root, fsapi.RootIno, "f", vfs.NewNode{Mode: 0o600}, vfs.OpenRead|vfs.OpenWrite)
		r.ok(err)
		_, err = f.WriteAt(t.Context(), want, 0)
		r.ok(err)
		r.node.StagingBuffer = relay.NewStagingBuffer(0)
		local, srv := r.local, r.server
		r.mu.Lock()
		r.server = nil // no client gets through
		r.mu.Unlock()
		srv.Close()
		r.ok(local.FlushAll())
		r.mu.Lock()
		r.server = srv
		r.mu.Unlock()
		r.stop()
		r.start()
		got := make([]byte, len(want))
		n, err := f.ReadAt(t.Context(), got, 0)
		r.ok(err)
		if !bytes.Equal(got[:n], want) {
			t.Errorf("read %d bytes, not those that were written", n)
		}
		r.ok(f.Close())
	})
}

// TestEndedTwice ends a session from several sides at a time, as those do who wait for what a silent client has.
func TestEndedTwice(t *testing.T) {
	r := newRig(t)
	fs := r.client(nil)
	for n := range 3000 {
		_, _, err := fs.Create(t.Context(), fsapi.Root, fsapi.RootIno, fmt.Sprint(n), vfs.NewNode{Mode: 0o600}, vfs.OpenRead)
		r.ok(err)
	}
	var wg sync.WaitGroup
	begin := make(chan struct{})
	for range 16 {
		wg.Go(func() {
			<-begin
			r.server.Disconnect("here")
		})
	}
	close(begin)
	wg.Wait()
}
