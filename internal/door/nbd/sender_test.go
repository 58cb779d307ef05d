package nbd

import (
	"bytes"
	"context"
	"math/rand/v2"
	"sync"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/wire/nbd"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/model"
)

// stalledWrites is a volume whose writes, except at offset 0, wait until resume is closed.
type stalledWrites struct {
	vfs.FS
	resume chan struct{}
}

type stalledFile struct {
	vfs.File
	resume chan struct{}
}

func (s stalledWrites) Open(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, f vfs.OpenFlags) (vfs.File, error) {
	file, err := s.FS.Open(ctx, c, ino, f)
	return stalledFile{file, s.resume}, err
}

func (f stalledFile) WriteAt(ctx context.Context, p []byte, off int64) (int, error) {
	if off > 0 {
		<-f.resume
	}
	return f.File.WriteAt(ctx, p, off)
}

// Pipelined reads of all sizes are answered whole and once, although a write is blocked. The flush behind it waits.
func TestPipelinedRequests(t *testing.T) {
	fs := stalledWrites{model.New(model.Options{}), make(chan struct{})}
	p := newRigOf(t, nil, fs).attach("disk", false)
	resume := sync.OnceFunc(func() { close(fs.resume) })
	defer resume()
	rng := rand.New(rand.NewPCG(1, 2))
	data := random(rng, 4*maxBatchBytes)
	p.do(nbd.CmdWrite, 0, 0, len(data), data)

	want := map[uint64][]byte{}
	receive := func() {
		for len(want) > 0 {
			cookie, e, err := nbd.ParseSimple(p.read(nbd.SimpleSize))
			if b, ok := want[cookie]; err != nil || e != 0 || !ok || !bytes.Equal(p.read(len(b)), b) {
				t.Fatalf("wrong or unexpected reply to request %d: %d, %v", cookie, e, err)
			}
			delete(want, cookie)
		}
	}
	p.send(nbd.CmdWrite, 0, len(data), 1, []byte{1})
	p.send(nbd.CmdFlush, 0, 0, 0, nil)
	flush := p.cookie
	for range 10 {
		for range 50 {
			off, n := rng.IntN(maxBatchBytes), 1+rng.IntN(2*maxBatchBytes>>rng.IntN(8))
			p.send(nbd.CmdRead, 0, off, n, nil)
			want[p.cookie] = data[off : off+n]
		}
		receive()
	}
	resume()
	want[flush-1], want[flush] = nil, nil
	receive()
}
