package nbd

import (
	"bytes"
	"context"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/wire/nbd"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/disk"
	"github.com/strakefs/strake/internal/vfs/model"
)

// random gives bytes that are neither zeros nor alike.
func random(rng *rand.Rand, n int) []byte {
	b := make([]byte, n)
	for i := range b {
		b[i] = byte(rng.Uint32())
	}
	return b
}

// What several clients of either kind write, all read, as from one disk.
func TestDisk(t *testing.T) {
	r := newRig(t, nil)
	peers := []*peer{r.attach("disk", true), r.attach("disk", false)}
	rng := rand.New(rand.NewPCG(1, 2))
	want := make([]byte, diskSize)
	for i := range 300 {
		p := peers[rng.IntN(len(peers))]
		off := rng.IntN(diskSize)
		n := min(1+rng.IntN(1<<(1+rng.IntN(23))), diskSize-off)
		var res result
		switch rng.IntN(5) {
		case 0, 1:
			data := random(rng, n)
			copy(want[off:], data)
			res = p.do(nbd.CmdWrite, nbd.CommandFlags(rng.IntN(2)), off, n, data)
		case 2:
			clear(want[off : off+n])
			res = p.do(nbd.CmdWriteZeroes, []nbd.CommandFlags{0, nbd.FlagNoHole, nbd.FlagFastZero, nbd.FlagFUA}[rng.IntN(4)], off, n, nil)
		case 3:
			res = p.do(nbd.CmdFlush, 0, 0, 0, nil)
		case 4:
			res = p.do(nbd.CmdCache, 0, off, n, nil)
		}
		if res.err != 0 {
			t.Fatalf("request %d fails with %d", i, res.err)
		}
		off = rng.IntN(diskSize)
		n = min(1+rng.IntN(1<<(1+rng.IntN(23))), diskSize-off)
		for _, p := range peers {
			if res := p.do(nbd.CmdRead, 0, off, n, nil); res.err != 0 || !bytes.Equal(res.data, want[off:off+n]) {
				t.Fatalf("after request %d, %d bytes at %d are wrong (%d)", i, n, off, res.err)
			}
		}
		if res := peers[0].do(nbd.CmdRead, nbd.FlagDF, off, n, nil); res.chunks != 1 || !bytes.Equal(res.data, want[off:off+n]) {
			t.Fatalf("after request %d, %d bytes at %d are wrong in %d chunks", i, n, off, res.chunks)
		}
	}
}

func TestRequestsThatFail(t *testing.T) {
	r := newRig(t, nil)
	for _, structured := range []bool{true, false} {
		p := r.attach("disk", structured)
		ro := r.attach("disk:readonly", structured)
		tooBig := nbd.EINVAL
		if structured {
			tooBig = nbd.EOVERFLOW
		}
		for _, c := range []struct {
			what   string
			p      *peer
			c      nbd.Command
			f      nbd.CommandFlags
			off, n int
			want   nbd.Errno
		}{
			{"an unknown command", p, 99, 0, 0, 1, nbd.EINVAL},
			{"an unknown flag", p, nbd.CmdRead, 1 << 9, 0, 1, nbd.EINVAL},
			{"a flag of another command", p, nbd.CmdTrim, nbd.FlagReqOne, 0, 1, nbd.EINVAL},
			{"a read past the end", p, nbd.CmdRead, 0, diskSize - 1, 2, nbd.EINVAL},
			{"a read far past the end", p, nbd.CmdRead, 0, -1, 2, nbd.EINVAL},
			{"a write past the end", p, nbd.CmdWrite, 0, diskSize - 1, 2, nbd.ENOSPC},
			{"zeros past the end", p, nbd.CmdWriteZeroes, 0, diskSize - 1, 2, nbd.ENOSPC},
			{"a trim past the end", p, nbd.CmdTrim, 0, diskSize, 1, nbd.EINVAL},
			{"a write to what is read-only", ro, nbd.CmdWrite, 0, 0, 3, nbd.EPERM},
			{"a trim of what is read-only", ro, nbd.CmdTrim, 0, 0, 3, nbd.EPERM},
			{"nothing to read", p, nbd.CmdRead, 0, 5, 0, 0},
			{"nothing to write", p, nbd.CmdWrite, nbd.FlagFUA, 5, 0, 0},
			{"nothing to zero", p, nbd.CmdWriteZeroes, 0, 5, 0, 0},
			{"nothing to trim", p, nbd.CmdTrim, 0, 5, 0, 0},
			{"the last byte", p, nbd.CmdRead, nbd.FlagFUA, diskSize - 1, 1, 0},
		} {
			var data []byte
			if c.c == nbd.CmdWrite {
				data = make([]byte, c.n)
			}
			if res := c.p.do(c.c, c.f, c.off, c.n, data); res.err != c.want {
				t.Errorf("%s: %d, want %d", c.what, res.err, c.want)
			}
		}
		r.ok(Resize(t.Context(), r.other, "disk", 1<<30, false))
		big := r.attach("other/disk", structured)
		if res := big.do(nbd.CmdRead, 0, 0, nbd.MaxPayload+1, nil); res.err != tooBig {
			t.Errorf("too big a read: %d", res.err)
		}
		if res := big.do(nbd.CmdWrite, 0, 0, nbd.MaxPayload+1, make([]byte, nbd.MaxPayload+1)); res.err != nbd.EINVAL {
			t.Errorf("too big a write: %d", res.err)
		}
		if res := big.do(nbd.CmdRead, 0, 0, nbd.MaxPayload, nil); res.err != 0 || len(res.data) != nbd.MaxPayload {
			t.Errorf("the biggest read: %d", res.err)
		}
	}
}

// A client that was told of the new size uses it without attaching the disk again.
func TestGrown(t *testing.T) {
	r := newRig(t, nil)
	p := r.attach("disk", false)
	r.ok(Resize(t.Context(), r.main, "disk", 2*diskSize, false))
	if res := p.do(nbd.CmdWrite, 0, 2*diskSize-3, 3, []byte("new")); res.err != 0 {
		t.Errorf("a write to the new part: %d", res.err)
	}
	if res := p.do(nbd.CmdRead, 0, 2*diskSize-3, 3, nil); string(res.data) != "new" {
		t.Errorf("the new part has %q", res.data)
	}
	if res := p.do(nbd.CmdWrite, 0, 2*diskSize-3, 4, []byte("more")); res.err != nbd.ENOSPC {
		t.Errorf("a write past the new end: %d", res.err)
	}
}

// Trims and zeros make holes, which reads and block status show.
func TestHoles(t *testing.T) {
	r := newRig(t, nil)
	p := r.attach("disk", true)
	const mib = 1 << 20
	data := bytes.Repeat([]byte{1}, 4*mib)
	p.do(nbd.CmdWrite, nbd.FlagFUA, 0, len(data), data)
	p.do(nbd.CmdTrim, 0, mib, mib, nil)
	p.do(nbd.CmdWriteZeroes, 0, 3*mib, mib, nil)
	hole := nbd.StateHole | nbd.StateZero
	want := []nbd.Extent{{Length: mib}, {Length: mib, Flags: hole}, {Length: mib}, {Length: diskSize - 3*mib, Flags: hole}}
	res := p.do(nbd.CmdBlockStatus, 0, 0, diskSize, nil)
	if len(res.exts) != len(want) {
		t.Fatalf("extents: %v", res.exts)
	}
	for i, e := range res.exts {
		if e != want[i] {
			t.Errorf("extent %d is %v, want %v", i, e, want[i])
		}
	}
	if res := p.do(nbd.CmdBlockStatus, nbd.FlagReqOne, 10, 100, nil); len(res.exts) != 1 || res.exts[0] != (nbd.Extent{Length: 100}) {
		t.Errorf("one extent: %v", res.exts)
	}
	if res := p.do(nbd.CmdRead, 0, 0, diskSize, nil); res.holes != diskSize-2*mib {
		t.Errorf("a read has %d bytes of holes", res.holes)
	}
	_, a, err := find(t.Context(), r.main, "disk")
	r.ok(err)
	if a.Used != 2*mib {
		t.Errorf("the file uses %d bytes", a.Used)
	}
}

// A client that neither reads answers nor completes what it sends keeps no other from
// anything, whatever it has asked for.
func TestStalledClients(t *testing.T) {
	r := newRig(t, nil)
	p := r.attach("disk", false)
	p.do(nbd.CmdWrite, 0, 0, diskSize, bytes.Repeat([]byte{1}, diskSize))
	for range 20 {
		stalled := r.attach("disk", false)
		for range 5 {
			stalled.send(nbd.CmdRead, 0, 0, 8<<20, nil)
		}
		deaf := r.attach("disk", true)
		go func() { // until it is cut off
			status := nbd.Request{Command: nbd.CmdBlockStatus, Length: diskSize}
			for err := error(nil); err == nil; {
				_, err = deaf.Write(status.Append(nil))
			}
		}()
		half := r.attach("disk", false)
		half.send(nbd.CmdWrite, 0, 0, 8<<20, make([]byte, 1000))
	}
	if res := p.do(nbd.CmdRead, 0, 0, diskSize, nil); res.err != 0 || res.data[0] != 1 {
		t.Errorf("a read beside them: %d", res.err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
	defer cancel()
	if err := r.door.Shutdown(ctx); fsapi.KindOf(err) != fsapi.TimedOut {
		t.Errorf("shutdown with requests under way: %v", err)
	}
}

func TestErrnos(t *testing.T) {
	for k := range fsapi.Kind(fsapi.KindCount) {
		if errno(k) == 0 {
			t.Errorf("%v is no error", k)
		}
	}
	if errno(nil) != 0 || errno(fsapi.Quota) != nbd.ENOSPC || errno(fsapi.Corrupt) != nbd.EIO {
		t.Error("errors are mixed up")
	}
}

// gated is a volume that counts calls of Sync, and lets a file's second change by Allocate
// wait.
type gated struct {
	vfs.FS
	syncs    atomic.Int32
	calls    atomic.Int32
	at, open chan struct{}
}

type gatedFile struct {
	vfs.File
	g *gated
}

func (g *gated) Open(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, f vfs.OpenFlags) (vfs.File, error) {
	file, err := g.FS.Open(ctx, c, ino, f)
	return gatedFile{file, g}, err
}

// Getxattr makes the volume one that stores attachments.
func (g *gated) Getxattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, name string) ([]byte, error) {
	if name == disk.StateXattr {
		return []byte("[]"), nil
	}
	return g.FS.Getxattr(ctx, c, ino, name)
}

func (f gatedFile) Allocate(ctx context.Context, mode vfs.AllocMode, off, n int64) error {
	if f.g.calls.Add(1) == 2 {
		close(f.g.at)
		<-f.g.open
	}
	return f.File.Allocate(ctx, mode, off, n)
}

func (f gatedFile) Sync(ctx context.Context, data bool) error {
	f.g.syncs.Add(1)
	return f.File.Sync(ctx, data)
}

// Of a durable disk, whatever was answered is durable without a flush.
func TestDurable(t *testing.T) {
	g := &gated{FS: model.New(model.Options{})}
	r := newRigOf(t, nil, g)
	usual, durable := r.attach("disk", false), r.attach("disk:durable", false)
	for _, c := range []struct {
		p    *peer
		c    nbd.Command
		data []byte
		want int32
	}{
		{usual, nbd.CmdWrite, make([]byte, 4096), 0},
		{durable, nbd.CmdRead, nil, 0},
		{durable, nbd.CmdWrite, make([]byte, 4096), 1},
		{durable, nbd.CmdWriteZeroes, nil, 1},
		{durable, nbd.CmdTrim, nil, 1},
	} {
		before := g.syncs.Load()
		if res := c.p.do(c.c, 0, 0, 4096, c.data); res.err != 0 || g.syncs.Load()-before != c.want {
			t.Errorf("command %d: error %d after %d flushes", c.c, res.err, g.syncs.Load()-before)
		}
	}
}

// A kernel trims 4 GiB at once, for which a volume may need long. Others use the disk
// meanwhile.
func TestLargeTrim(t *testing.T) {
	for _, c := range []nbd.Command{nbd.CmdTrim, nbd.CmdWriteZeroes} {
		g := &gated{FS: model.New(model.Options{}), at: make(chan struct{}), open: make(chan struct{})}
		r := newRigOf(t, nil, g)
		r.ok(Resize(t.Context(), g, "disk", 1<<30, false))
		p, trims := r.attach("disk", false), r.attach("disk", false)
		data := bytes.Repeat([]byte{1}, 4096)
		for _, off := range []int{0, 500 << 20, 1<<30 - 4096} {
			p.do(nbd.CmdWrite, 0, off, len(data), data)
		}
		trims.send(c, 0, 0, 1<<30, nil)
		ended := make(chan result, 1)
		go func() { ended <- trims.answer(c, 0, 0) }()
		select {
		case <-g.at:
		case <-ended:
			t.Fatalf("command %d locks the whole disk at once", c)
		}
		if res := p.do(nbd.CmdRead, 0, 1<<30-4096, len(data), nil); res.err != 0 || !bytes.Equal(res.data, data) {
			t.Errorf("a read in the middle of command %d: %d", c, res.err)
		}
		close(g.open)
		if res := <-ended; res.err != 0 {
			t.Errorf("command %d: %d", c, res.err)
		}
		if _, a, err := find(t.Context(), g, "disk"); err != nil || a.Used != 0 {
			t.Errorf("after command %d the file uses %d bytes (%v)", c, a.Used, err)
		}
	}
}
