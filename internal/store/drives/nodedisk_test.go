package drives

import (
	"context"
	"errors"
	"net"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/backend/drive/drivetest"
	"github.com/strakefs/strake/internal/backend/drive/identity"
	"github.com/strakefs/strake/internal/backend/drive/remote"
	"github.com/strakefs/strake/internal/backend/drive/watch"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
	"github.com/strakefs/strake/internal/transport/rpc"
)

// diskNode is a node with one disk, which can be off.
type diskNode struct {
	remote.Node
	disks *remote.Server
	off   atomic.Bool
	dials atomic.Int32 // connection attempts while it was off
}

func (l *diskNode) Control(ctx context.Context) (*rpc.Client, error) {
	if l.off.Load() {
		l.dials.Add(1)
		return nil, fsapi.Errorf(fsapi.NoDevice, "the node is unreachable")
	}
	a, b := net.Pipe()
	go func() {
		h := l.disks.Handler()
		s, _, err := rpc.Accept(b, rpc.Versions{Min: 1, Max: 1}, rpc.NewPool(64<<20), func(*rpc.Server, []byte) (rpc.Handler, []byte, error) { return h, nil, nil })
		if err == nil {
			_ = s.Serve(h)
		}
	}()
	c, _, err := rpc.Connect(ctx, a, rpc.Versions{Min: 1, Max: 1}, nil, nil)
	return c, err
}

func (l *diskNode) Bulk(ctx context.Context) (*rpc.Client, error) { return l.Control(ctx) }

// TestBadDiskOfNode: blobs beside the bad sectors of a node's disk stay readable, as on a local disk.
// Reads do not wait for an unreachable node, and the drive recovers with its disk.
func TestBadDiskOfNode(t *testing.T) {
	ctx, at := t.Context(), filepath.Join(t.TempDir(), "disk")
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	const id = 7
	must(dir.Init(osfs.OS{}, at, dir.Identity{ID: id, Created: time.Now()}))
	disk := osfstest.NewFault(osfs.OS{}, nil)
	n := &diskNode{disks: remote.NewServer(remote.ServerOptions{FS: disk, FallbackTermDir: t.TempDir(), Clock: clock.Real})}
	n.disks.SetOffers([]remote.Offer{{ID: id, Name: "disk", Path: at}})
	rec := meta.DriveRecord{Kind: KindNode, Where: "n2:" + at}
	below, err := remote.Open(ctx, remote.Options{
		Node: n, Info: drive.Info{ID: id, Name: "n2/disk", Kind: KindNode, Where: rec.Where}, Reserve: -1,
		Owner: &identity.Owner{Store: identity.StoreID{1}, Incarnation: identity.Incarnation{1}, Host: "here", Since: time.Now()},
		Term:  func() remote.Term { return remote.Term{Number: 1, Leader: "a"} },
	})
	must(err)
	d := watch.New(below, WatchOptions(rec, nil))
	defer d.Close()
	for _, name := range []string{"good", "bad"} {
		must(drivetest.Put(ctx, d, name, []byte(name), 0, 1))
	}
	disk.SetRule(func(c osfstest.Call) (o osfstest.Outcome) {
		if c.Op == osfstest.OpRead && strings.Contains(c.Name, "bad") {
			o.Err = syscall.EIO
		}
		return o
	})
	read := func(name string) error {
		_, err := d.ReadAt(ctx, name, 0, make([]byte, 1))
		return err
	}
	for range 3 * watch.DefaultMaxFailures {
		if err := read("bad"); !errors.Is(err, fsapi.IO) {
			t.Fatalf("read of a bad sector: %v", err)
		}
	}
	if s := d.Status(); s.State != watch.Suspect {
		t.Fatalf("a disk with so many bad sectors is %v", s.State)
	}
	if err := read("good"); err != nil {
		t.Errorf("read beside the bad sectors: %v", err)
	}

	n.off.Store(true)
	for range 10 {
		if err := read("good"); !errors.Is(err, fsapi.NoDevice) {
			t.Fatalf("read from an unreachable node: %v", err)
		}
	}
	if dials := n.dials.Load(); dials > 2 {
		t.Errorf("an unreachable node was dialled by %d of 10 reads", dials)
	}
	n.off.Store(false)
	disk.SetRule(nil)
	must(d.ProbeNow(ctx))
	if s := d.Status(); s.State != watch.Online || read("bad") != nil {
		t.Errorf("the disk works again, and is %v", s.State)
	}
}
