package disk

import (
	"encoding/binary"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"testing"

	"github.com/strakefs/strake/internal/transport/wire/nbd"
)

const (
	blockSize = 4096
	diskSize  = 1024 * blockSize
	writers   = 4
)

// peer is a client that has one request under way at a time.
type peer struct{ net.Conn }

func dial(t *testing.T, data string) peer {
	t.Helper()
	c, err := net.Dial("unix", socket(data))
	if err != nil {
		t.Fatal(err)
	}
	return attach(t, c)
}

func attach(t *testing.T, c net.Conn) peer {
	t.Helper()
	t.Cleanup(func() { c.Close() })
	b := nbd.AppendClientFlags(nil, nbd.FixedNewstyle|nbd.NoZeroes)
	if _, err := c.Write(nbd.AppendOption(b, nbd.OptExportName, []byte("disk"))); err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadFull(c, make([]byte, nbd.GreetingSize+10)); err != nil {
		t.Fatal(err)
	}
	return peer{c}
}

// do sends a request, and reads into or writes data.
func (p peer) do(r nbd.Request, data []byte) error {
	b := r.Append(nil)
	if r.Command == nbd.CmdWrite {
		b = append(b, data...)
	}
	if _, err := p.Write(b); err != nil {
		return err
	}
	var h [nbd.SimpleSize]byte
	if _, err := io.ReadFull(p, h[:]); err != nil {
		return err
	}
	if _, e, err := nbd.ParseSimple(h[:]); e != 0 || err != nil {
		return errors.Join(errors.New("the request failed"), err)
	}
	if r.Command == nbd.CmdRead {
		_, err := io.ReadFull(p, data)
		return err
	}
	return nil
}

// blocks is what is known of a disk. A block is filled with one number; 0 is zeros.
type blocks struct {
	rng *rand.Rand

	mu              sync.Mutex
	last            uint64 // number used
	writes, flushes int
	values          [diskSize / blockSize][]uint64 // what a block may have, from what is durable on
	answered        [diskSize / blockSize]int      // how many of these were answered
}

// work writes to the blocks of one writer until the server is gone.
func (d *blocks) work(c peer, writer int) {
	rng := rand.New(rand.NewPCG(uint64(writer), d.next()))
	for {
		n := rng.IntN(diskSize/blockSize/writers)*writers + writer
		r := nbd.Request{Command: nbd.CmdWrite, Offset: uint64(n) * blockSize, Length: blockSize}
		value := d.next()
		if rng.IntN(8) == 0 {
			r.Command, r.Flags, value = nbd.CmdWriteZeroes, nbd.FlagFastZero, 0
		}
		if rng.IntN(8) == 0 {
			r.Flags |= nbd.FlagFUA
		}
		d.begin(n, value)
		if c.do(r, fill(value)) != nil {
			return
		}
		d.end(n, r.Flags&nbd.FlagFUA != 0)
		if rng.IntN(20) == 0 && d.flush(c) != nil {
			return
		}
	}
}

func (d *blocks) next() uint64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.last++
	return d.last
}

func (d *blocks) begin(n int, value uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.values[n] = append(d.values[n], value)
	d.writes++
}

func (d *blocks) end(n int, durable bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.answered[n] = len(d.values[n])
	if durable {
		d.values[n], d.answered[n] = d.values[n][len(d.values[n])-1:], 1
	}
}

// flush makes durable what was answered on any connection.
func (d *blocks) flush(c peer) error {
	d.mu.Lock()
	var before [len(d.values)]uint64 // the last that was answered
	var some [len(d.values)]bool
	for n := range d.values {
		if i := d.answered[n]; i > 0 {
			before[n], some[n] = d.values[n][i-1], true
		}
	}
	d.mu.Unlock()
	if err := c.do(nbd.Request{Command: nbd.CmdFlush}, nil); err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.flushes++
	for n, v := range before {
		if i := slices.Index(d.values[n], v); some[n] && i > 0 {
			d.values[n], d.answered[n] = d.values[n][i:], d.answered[n]-i
		}
	}
	return nil
}

// check reads the disk after a start: what it has now is durable. If it lacks a write, a flush must say so.
func (d *blocks) check(t *testing.T, c peer) {
	t.Helper()
	defer c.Close()
	lost := false
	for n := range d.values {
		b := make([]byte, blockSize)
		if err := c.do(nbd.Request{Command: nbd.CmdRead, Offset: uint64(n) * blockSize, Length: blockSize}, b); err != nil {
			t.Fatal(err)
		}
		v := binary.BigEndian.Uint64(b)
		if !slices.Contains(d.values[n], v) || !slices.Equal(b, fill(v)) {
			t.Fatalf("block %d has %d, want one of %d", n, v, d.values[n])
		}
		lost = lost || !slices.Contains(d.values[n][max(d.answered[n]-1, 0):], v)
		d.values[n], d.answered[n] = []uint64{v}, 1
	}
	flush := nbd.Request{Command: nbd.CmdFlush}
	if c.do(flush, nil) == nil && lost {
		t.Fatal("a flush succeeded although an acknowledged write is lost")
	}
	if err := c.do(flush, nil); err != nil {
		t.Fatalf("the second flush: %v", err)
	}
}

func fill(value uint64) []byte {
	b := make([]byte, 0, blockSize)
	for len(b) < blockSize {
		b = binary.BigEndian.AppendUint64(b, value)
	}
	return b
}
