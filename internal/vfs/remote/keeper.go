package remote

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/vfs/message"
)

// keeper bounds what is kept of writes, and has the server make it durable.
type keeper struct {
	fs   *FS
	poke chan struct{} // of one: something is kept now, or there is much

	mu    sync.Mutex
	less  sync.Cond
	bytes int64                 // kept; guarded by mu
	err   error                 // why something could not be made durable last; guarded by mu
	done  []message.SettledFile // to tell the server; guarded by mu

	untidy int // files that were settled since the last tidy; only run uses it
}

// Memory is what several FS may keep together. Safe for concurrent use.
type Memory struct {
	most int64
	used atomic.Int64
}

// NewMemory makes a bound of most bytes. An FS may always keep keepLeast, so that none waits for another whose server is away.
func NewMemory(most int64) *Memory { return &Memory{most: most} }

const keepLeast = 2 << 20

// full reports whether an FS that keeps as much as own may not keep n more. m may be nil.
func (m *Memory) full(own, n int64) bool {
	return m != nil && own+n > keepLeast && m.used.Load()+n > m.most
}

// add may be called where m is nil.
func (m *Memory) add(n int64) {
	if m != nil {
		m.used.Add(n)
	}
}

// How long changes are kept before the server is asked to make them durable.
const (
	keepAge  = time.Second
	keepLook = 250 * time.Millisecond
)

// commits is how many files the server makes durable at a time: they share its flushes.
const commits = 16

func (k *keeper) init(fs *FS) {
	k.fs, k.poke = fs, make(chan struct{}, 1)
	k.less.L = &k.mu
}

// take waits until n more bytes may be kept. What cannot be made durable is an error for who wants to write more, and so is a
// server that is unreachable for long.
func (k *keeper) take(ctx context.Context, n int64) error {
	p := deadlineOf(ctx, k.fs)
	k.mu.Lock()
	defer k.mu.Unlock()
	for k.bytes > 0 && (k.bytes+n > k.fs.o.Keep || k.fs.o.Memory.full(k.bytes, n)) {
		if k.err != nil {
			return k.err
		}
		if !k.fs.linked.Load() {
			if err := p.check(); err != nil {
				return err
			}
		}
		k.wake()
		if p == nil {
			k.less.Wait()
			continue
		}
		look := time.AfterFunc(lastPause, k.less.Broadcast)
		k.less.Wait()
		look.Stop()
	}
	k.bytes += n
	k.fs.o.Memory.add(n)
	return nil
}

// leave gives back what is kept when the FS is closed.
func (k *keeper) leave() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.fs.o.Memory.add(-k.bytes)
	k.bytes = 0
}

func (k *keeper) wake() {
	select {
	case k.poke <- struct{}{}:
	default:
	}
}

func (k *keeper) give(n int64) {
	if n == 0 {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.bytes -= n
	k.fs.o.Memory.add(-n)
	k.less.Broadcast()
}

// settled notes that changes of an inode will not be made again.
func (k *keeper) settled(ino fsapi.Ino, below uint64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.done = append(k.done, message.SettledFile{Ino: ino, Below: below})
}

// failed notes how the last attempt to make something durable ended.
func (k *keeper) failed(err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.err = err
	k.less.Broadcast()
}

// run makes durable what has become old or much, until the FS is closed. While nothing is kept it sleeps.
func (k *keeper) run() {
	for {
		select {
		case <-k.fs.ctx.Done():
			return
		case <-k.poke:
		}
		for k.keeps() {
			k.failed(k.commit(k.fs.ctx, func(at time.Time) bool { return k.much() || k.fs.o.Clock.Now().Sub(at) >= keepAge }))
			k.notify()
			select {
			case <-k.fs.ctx.Done():
				return
			case <-k.poke:
			case <-k.fs.o.Clock.After(keepLook):
			}
		}
		k.notify() // of files that their programs have synced
	}
}

// much reports whether writers may soon have to wait.
func (k *keeper) much() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.bytes > k.fs.o.Keep/2 || k.fs.o.Memory.full(k.bytes, 0)
}

// keeps reports whether changes of any file are kept.
func (k *keeper) keeps() bool {
	for _, i := range k.fs.all() {
		if !i.oldest().IsZero() {
			return true
		}
	}
	return false
}

// commit makes the changes of those files durable whose oldest one is due.
func (k *keeper) commit(ctx context.Context, due func(at time.Time) bool) error {
	var mu sync.Mutex
	var errs []error
	var wg sync.WaitGroup
	sem := make(chan struct{}, commits)
	list := slices.DeleteFunc(k.fs.all(), func(i *inode) bool {
		at := i.oldest()
		return at.IsZero() || !due(at)
	})
	for _, i := range k.together(ctx, list) {
		sem <- struct{}{}
		wg.Go(func() {
			defer func() { <-sem }()
			if err := i.save(ctx); err != nil {
				mu.Lock()
				defer mu.Unlock()
				errs = append(errs, err)
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// most is how many files the server is asked to make durable by one call.
const most = 256

// together has the server make files durable by few calls, and gives those that it must be asked for one by one.
func (k *keeper) together(ctx context.Context, list []*inode) (left []*inode) {
	for len(list) > 1 && k.fs.cache.on() {
		part := list[:min(len(list), most)]
		list = list[len(part):]
		below, inos := make([]uint64, len(part)), make([]fsapi.Ino, len(part))
		mark, _ := k.fs.cache.mark()
		for n, i := range part {
			below[n], inos[n] = i.answered(), i.ino
		}
		var a message.Attrs
		if k.fs.ask(ctx, message.OpCommits, &message.Nodes{Inos: inos}, &a) != nil {
			return append(left, append(part, list...)...)
		}
		done := make(map[fsapi.Ino]*fsapi.Attr, len(a.List))
		for n := range a.List {
			done[a.List[n].Ino] = &a.List[n]
		}
		for n, i := range part {
			if attr := done[i.ino]; attr != nil {
				i.durable(below[n])
				k.fs.cache.stored(mark, i.ino, attr)
			} else {
				left = append(left, i)
			}
		}
	}
	return append(left, list...)
}

// all makes everything durable.
func (k *keeper) all(ctx context.Context) error {
	err := k.commit(ctx, func(time.Time) bool { return true })
	if err == nil {
		return nil
	}
	files, bytes := 0, int64(0)
	for _, i := range k.fs.all() {
		if !i.oldest().IsZero() {
			files++
		}
	}
	k.mu.Lock()
	bytes = k.bytes
	k.mu.Unlock()
	if files == 0 && bytes == 0 {
		return nil
	}
	return fsapi.Errorf(fsapi.Lost, "%d files with %d bytes that were written could not be saved on the server: %w", files, bytes, err)
}

// notify lets the server forget what will not be repeated.
func (k *keeper) notify() {
	k.mu.Lock()
	done := k.done
	k.done = nil
	k.mu.Unlock()
	if len(done) > 0 {
		k.fs.notify(message.NoticeSettled, &message.Settled{Files: done}) // else it remembers a little longer than it must
	}
	if k.untidy += len(done); k.untidy >= tidyEvery {
		k.untidy = 0
		k.tidy()
	}
}

// tidyEvery is after how many settled files the server is asked to remove its notes of them.
const tidyEvery = 1024

// tidy has the server remove its stored notes of changes that will not be repeated.
func (k *keeper) tidy() {
	// After an error the next call removes them. An older server keeps them until the session ends.
	_ = k.fs.ask(k.fs.ctx, message.OpTidy, &message.Number{N: int64(k.floor())}, &message.Empty{})
}

// floor is a number below which no change of any file will ever be sent again. All files go on from above the highest number so
// far, so that one which stays open does not hold the next floor down.
func (k *keeper) floor() uint64 {
	fs := k.fs
	fs.mu.Lock()
	defer fs.mu.Unlock()
	for _, i := range fs.inodes {
		i.mu.Lock()
		fs.highest = max(fs.highest, i.next)
		i.mu.Unlock()
	}
	floor := fs.highest + 1
	for _, i := range fs.inodes {
		i.mu.Lock()
		i.next = max(i.next, fs.highest+1)
		floor = min(floor, i.answeredLocked())
		if len(i.kept) > 0 {
			floor = min(floor, i.kept[0].Number)
		}
		i.mu.Unlock()
	}
	return floor
}

// all are the inodes there are something to remember of.
func (fs *FS) all() []*inode {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	return slices.Collect(maps.Values(fs.inodes))
}

// supply sends what was written by one call again: the machine that had it for the server has lost it.
func (fs *FS) supply(m message.Wanted) {
	data, ok := fs.keep.written(m)
	head := message.Marshal(&message.Supply{Wanted: m, None: !ok})
	for l := (*link)(nil); ; {
		var err error
		if l, err = fs.connected(fs.ctx, l, nil); err != nil {
			return
		}
		if _, _, err = l.of(message.OpSupply).Call(fs.ctx, message.OpSupply, head, data, nil); !errors.Is(err, rpc.ErrBroken) {
			return // an error: the server asks again
		}
	}
}

// written is what a call wrote that is not durable yet.
func (k *keeper) written(m message.Wanted) (data []byte, ok bool) {
	k.fs.mu.Lock()
	i := k.fs.inodes[m.Ino]
	k.fs.mu.Unlock()
	if i == nil {
		return nil, false
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	for _, list := range [][]*kept{i.kept, i.out} {
		for _, c := range list {
			if c.Number == m.Number && c.data != nil {
				return c.data, true
			}
		}
	}
	return nil, false
}
