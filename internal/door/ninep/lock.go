package ninep

import (
	"context"
	"errors"
	"math"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/wire/ninep"
	"github.com/strakefs/strake/internal/vfs"
)

const (
	// lockWait is how long a request waits for a lock before the client is told to ask again.
	// Linux takes notice of signals only then.
	lockWait = 5 * time.Second
	// maxWaiting is how many requests of a connection wait for locks. Others are told to ask
	// again at once.
	maxWaiting = 1024
	// maxLockers is how many processes may have locks by one fid.
	maxLockers = 1024
)

// locks are those that were taken by an open file. Safe for concurrent use.
type locks struct {
	mu     sync.Mutex
	owners map[vfs.LockOwner]struct{} // who may have some; guarded by mu
	// both is the file once more, open for reading and writing; nil: nobody needed it. Guarded
	// by mu.
	both vfs.File
}

// drop releases all. The error is one of storage that nobody has heard of yet.
func (ls *locks) drop(f vfs.File) error {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	err := f.Flush(context.Background(), vfs.LockOwner{})
	for o := range ls.owners {
		_ = f.Flush(context.Background(), o)
	}
	if ls.both != nil {
		_ = ls.both.Close()
	}
	return err
}

// keep remembers that somebody may have a lock.
func (ls *locks) keep(o vfs.LockOwner) bool {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if _, ok := ls.owners[o]; ok {
		return true
	}
	if len(ls.owners) >= maxLockers {
		return false
	}
	if ls.owners == nil {
		ls.owners = map[vfs.LockOwner]struct{}{}
	}
	ls.owners[o] = struct{}{}
	return true
}

func (ls *locks) forget(o vfs.LockOwner) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	delete(ls.owners, o)
}

// lockable is the file by which a lock can be taken. Linux makes a lock of a range of what
// flock(2) asks for, which needs no file that is open for writing.
func (p *place) lockable(ctx context.Context, t vfs.LockType) (vfs.File, error) {
	if t == vfs.LockNone || p.open.reads && t == vfs.LockRead || p.open.writes && t == vfs.LockWrite {
		return p.open.file, nil
	}
	ls := &p.open.locks
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if ls.both == nil {
		var err error
		if ls.both, err = p.FS.Open(ctx, fsapi.Root, p.ino, vfs.OpenRead|vfs.OpenWrite|vfs.OpenNoAtime); err != nil {
			return nil, err
		}
	}
	return ls.both, nil
}

// owner is a process of a client. Two clients may have one name.
func (c *conn) owner(client string, process uint32) vfs.LockOwner {
	return vfs.LockOwner{Door: ownerPrefix + client, Owner: c.ID<<32 | uint64(process)}
}

const ownerPrefix = doorName + ":"

// kinds are the types of locks, by those of vfs.
var kinds = [...]ninep.LockType{vfs.LockNone: ninep.LockNone, vfs.LockRead: ninep.LockRead, vfs.LockWrite: ninep.LockWrite}

// lockOf is a lock that a client speaks of.
func (c *conn) lockOf(kind ninep.LockType, start, length uint64, process uint32, client string) (vfs.Lock, error) {
	l := vfs.Lock{Owner: c.owner(client, process), Start: int64(start), End: math.MaxInt64, Pid: process}
	if start > math.MaxInt64 || length > math.MaxInt64 || length > 0 && start+length-1 > math.MaxInt64 {
		return l, fsapi.Errorf(fsapi.Invalid, "a lock of %d bytes at %d", length, start)
	}
	if length > 0 {
		l.End = int64(start + length - 1)
	}
	for t, k := range kinds {
		if k == kind {
			l.Type = vfs.LockType(t)
			return l, nil
		}
	}
	return l, fsapi.Errorf(fsapi.Invalid, "%d is not a type of lock", kind)
}

func (r *request) lock(in *ninep.Tlock) (ninep.Message, error) {
	p, err := r.use(in.Fid)
	if err != nil {
		return nil, err
	}
	defer r.leave(p)
	if p.open == nil || p.open.file == nil {
		return nil, errNotOpen
	}
	l, err := r.c.lockOf(in.Kind, in.Start, in.Length, in.ProcID, in.ClientID)
	if err != nil {
		return nil, err
	}
	f, err := p.lockable(r, l.Type)
	if err != nil {
		return nil, err
	}
	if l.Type != vfs.LockNone && !p.open.locks.keep(l.Owner) {
		return &ninep.Rlock{Status: ninep.LockError}, nil
	}
	err = f.SetLock(r, l, false)
	if errors.Is(err, fsapi.WouldBlock) && in.Flags&ninep.LockBlock != 0 {
		err = r.await(f, l)
	}
	if errors.Is(err, fsapi.WouldBlock) {
		return &ninep.Rlock{Status: ninep.LockBlocked}, nil
	}
	if err == nil && l.Type == vfs.LockNone && l.Start == 0 && l.End == math.MaxInt64 {
		p.open.locks.forget(l.Owner)
	}
	return &ninep.Rlock{Status: ninep.LockSuccess}, err
}

// await waits for a lock: fsapi.WouldBlock where the client is to ask again. Meanwhile the
// request does not keep others from running.
func (r *request) await(f vfs.File, l vfs.Lock) error {
	c := r.c
	c.mu.Lock()
	full := c.waiting >= maxWaiting || c.Stopped()
	if !full {
		c.waiting++
	}
	c.mu.Unlock()
	if full {
		return fsapi.WouldBlock
	}
	defer func() {
		c.mu.Lock()
		c.waiting--
		c.mu.Unlock()
	}()
	r.apart = true
	c.window.Leave()
	ctx, cancel := context.WithTimeout(r, lockWait)
	defer cancel()
	err := f.SetLock(ctx, l, true)
	if err != nil && r.Err() == nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return fsapi.WouldBlock
	}
	return err
}

func (r *request) getlock(in *ninep.Tgetlock) (ninep.Message, error) {
	p, err := r.use(in.Fid)
	if err != nil {
		return nil, err
	}
	defer r.leave(p)
	if p.open == nil || p.open.file == nil {
		return nil, errNotOpen
	}
	l, err := r.c.lockOf(in.Kind, in.Start, in.Length, in.ProcID, in.ClientID)
	if err != nil {
		return nil, err
	}
	if l.Type == vfs.LockNone { // Linux does not say which type it means
		l.Type = vfs.LockWrite
	}
	if l, err = p.open.file.GetLock(r, l); err != nil {
		return nil, err
	}
	out := &ninep.Rgetlock{Kind: kinds[l.Type], Start: in.Start, Length: in.Length, ProcID: in.ProcID, ClientID: in.ClientID}
	if l.Type != vfs.LockNone {
		client, ok := strings.CutPrefix(l.Owner.Door, ownerPrefix)
		if !ok {
			client = l.Owner.Door
		}
		out.Start, out.Length, out.ProcID, out.ClientID = uint64(l.Start), 0, l.Pid, client
		if l.End != math.MaxInt64 {
			out.Length = uint64(l.End - l.Start + 1)
		}
	}
	return out, nil
}
