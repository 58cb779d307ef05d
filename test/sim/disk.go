package sim

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/mem"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// lane is something that bytes pass one after the other: a disk, or one direction of a network card.
type lane struct {
	rate float64 // bytes a second
	mu   sync.Mutex
	free time.Time // when the next bytes may pass; guarded by mu
	sum  float64   // bytes that have passed; guarded by mu
}

// pass says when n bytes have passed that come now.
func (l *lane) pass(n float64) time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	if now := time.Now(); l.free.Before(now) {
		l.free = now
	}
	l.free = l.free.Add(time.Duration(n / l.rate * float64(time.Second)))
	l.sum += n
	return l.free
}

func (l *lane) passed() float64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.sum
}

// card is a network card.
type card struct{ in, out lane }

func newCard(rate float64) *card { return &card{lane{rate: rate}, lane{rate: rate}} }

// hardware is how fast things are.
type hardware struct {
	disk    float64       // bytes a second that a disk reads or writes
	seek    time.Duration // until a call of a disk begins to move bytes
	network float64       // bytes a second that a network card takes, and gives
	trip    time.Duration // from one node to another and back
}

// disk is a drive of another node: its bytes are kept, and pass the disk, the card of its node and that
// of who uses it in the bubble's time. Each stands for many: see weight.
type disk struct {
	*mem.Drive
	fleet  *disks
	moves  lane
	card   *card // of its node
	broken atomic.Bool
	term   atomic.Uint64 // of the newest leader that has changed it
}

// disks are all of them, with what they share.
type disks struct {
	hardware
	// weight is how many bytes a stored one stands for, and calls how many calls one does: a simulated
	// segment is as many real ones.
	weight, calls float64
	instant       atomic.Bool // nothing takes time
	leaderCard    *card
	written       atomic.Int64 // stored bytes
	list          []*disk
}

func newDisks(f fleet, h hardware, weight, calls float64, capacity int64) *disks {
	ds := &disks{hardware: h, weight: weight, calls: calls, leaderCard: newCard(h.network)}
	var c *card
	for i := range f.count() {
		if i%f.drives == 0 {
			c = newCard(h.network)
		}
		ds.list = append(ds.list, &disk{
			Drive: mem.New(mem.Options{Info: f.info(i), Capacity: capacity}), fleet: ds, moves: lane{rate: h.disk}, card: c,
		})
	}
	return ds
}

var _ drive.Drive = (*disk)(nil)

// away is the error of a disk that is broken.
func (d *disk) away() error {
	if d.broken.Load() {
		return fsapi.Errorf(fsapi.NoDevice, "drive %s does not answer", d.Info().Name)
	}
	return nil
}

// move takes the time that n stored bytes need from one card to another. Within a node they pass none.
func (d *disk) move(ctx context.Context, n int, from, to *card) error {
	if err := d.away(); err != nil {
		return err
	}
	if d.fleet.instant.Load() {
		return nil
	}
	size := float64(n) * d.fleet.weight
	at := d.moves.pass(size + d.fleet.seek.Seconds()*d.fleet.calls*d.fleet.disk)
	for _, l := range []*lane{&from.out, &to.in} {
		if from == to {
			break
		}
		if end := l.pass(size); end.After(at) {
			at = end
		}
	}
	select {
	case <-time.After(time.Until(at) + time.Duration(float64(d.fleet.trip)*d.fleet.calls)):
	case <-ctx.Done():
		return fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "wait for drive "+d.Info().Name)
	}
	return d.away()
}

// ReadAt implements drive.Drive.
func (d *disk) ReadAt(ctx context.Context, name string, off int64, p []byte) (int, error) {
	return d.read(ctx, d.fleet.leaderCard, name, off, p)
}

func (d *disk) read(ctx context.Context, user *card, name string, off int64, p []byte) (int, error) {
	if err := d.move(ctx, len(p), d.card, user); err != nil {
		return 0, err
	}
	return d.Drive.ReadAt(ctx, name, off, p)
}

// Stat implements drive.Drive.
func (d *disk) Stat(ctx context.Context, name string) (drive.Blob, error) {
	if err := d.away(); err != nil {
		return drive.Blob{}, err
	}
	return d.Drive.Stat(ctx, name)
}

// Delete implements drive.Drive.
func (d *disk) Delete(ctx context.Context, name string) error {
	if err := d.away(); err != nil {
		return err
	}
	return d.Drive.Delete(ctx, name)
}

// Capacity implements drive.Drive: it is asked over the network.
func (d *disk) Capacity(ctx context.Context) (drive.Capacity, error) {
	if err := d.away(); err != nil {
		return drive.Capacity{}, err
	}
	time.Sleep(d.fleet.trip)
	return d.Drive.Capacity(ctx)
}

// Create implements drive.Drive.
func (d *disk) Create(ctx context.Context, name string, _ int64) (drive.Writer, error) {
	return d.create(ctx, d.fleet.leaderCard, name)
}

func (d *disk) create(ctx context.Context, user *card, name string) (drive.Writer, error) {
	if err := d.away(); err != nil {
		return nil, err
	}
	w, err := d.Drive.Create(ctx, name, 0)
	return &diskWriter{Writer: w, d: d, user: user}, err
}

// diskWriter gathers a blob, and takes its time when that is complete.
type diskWriter struct {
	drive.Writer
	d    *disk
	user *card
	data []byte
}

// Write implements drive.Writer.
func (w *diskWriter) Write(p []byte) (int, error) {
	w.data = append(w.data, p...)
	return len(p), nil
}

// Commit implements drive.Writer.
func (w *diskWriter) Commit(ctx context.Context) error {
	err := w.d.move(ctx, len(w.data), w.user, w.d.card)
	if err == nil {
		err = w.put()
	}
	if err != nil {
		w.Abort()
		return err
	}
	return w.Writer.Commit(ctx)
}

func (w *diskWriter) put() error {
	w.d.fleet.written.Add(int64(len(w.data)))
	_, err := w.Writer.Write(w.data)
	return err
}
