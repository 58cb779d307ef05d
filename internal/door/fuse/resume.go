//go:build linux

package fuse

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/mountinfo"
	"github.com/strakefs/strake/internal/door/fuse/keeper"
	"github.com/strakefs/strake/internal/door/fuse/mountstate"
	"github.com/strakefs/strake/internal/transport/fuseconn"
	"github.com/strakefs/strake/internal/vfs"
)

// Parked is a mount whose process has ended, and that this one has taken from its keeper. One of Resume, Return and
// Abandon must follow.
type Parked struct{ kept *keeper.Connection }

// FindParked takes the mount with a Server.ID, or with just a device number. It returns fsapi.NotExist if this user has
// no keeper for it, and fsapi.Busy if a process serves it.
func FindParked(id string, log *slog.Logger) (*Parked, error) {
	var major, minor uint32
	if _, err := fmt.Sscanf(id, "%d:%d", &major, &minor); err != nil {
		return nil, fsapi.Errorf(fsapi.NotExist, "%q is no device number", id)
	}
	kept, err := keeper.Take(unix.Mkdev(major, minor), log)
	if err != nil {
		return nil, err
	}
	if strings.Contains(id, "/") && id != idOf(kept.State) {
		kept.Park()
		return nil, fsapi.Errorf(fsapi.NotExist, "another mount has the device number now")
	}
	return &Parked{kept}, nil
}

// Session returns the last Restart.Session of the mount.
func (p *Parked) Session() fsapi.SessionID { return fsapi.SessionID(p.kept.State.Session.Load()) }

// InUse reports whether files are open in the mount, or it has bind mounts apart from dir.
func (p *Parked) InUse(dir string) bool {
	for range p.kept.State.Handles.All() {
		return true
	}
	return len(mountinfo.Binds(formatDevice(p.kept.State.Dev), mountinfo.Resolve(mountinfo.Table("self"), dir))) > 0
}

// Return gives the mount back to its keeper, with the time that it had left.
func (p *Parked) Return() { p.kept.Park() }

// Abandon ends the connection. Programs get ENOTCONN, and Prepare removes the mount.
func (p *Parked) Abandon() {
	_ = abortDevice(p.kept.State.Dev) // else it ends with its last descriptor
	p.kept.Close()
}

func abortDevice(dev uint64) error { return abortConnection(connectionName(dev)) }

// Resume returns the server of the mount, for Recover and then Server.Start. If it fails, the mount is abandoned. It returns
// fsapi.Stale if o is of another volume, or the store has gone back in time, and fsapi.Invalid if nobody uses the mount and
// o has other options.
func (p *Parked) Resume(o Options) (*Server, error) {
	s, err := p.newServer(o)
	if err != nil {
		p.Abandon()
	}
	return s, err
}

// Recover reopens the files of resumed mounts, and restores their locks and unsynced changes as far as that is safe. Give
// it all mounts of this process at once: the changes of one may depend on those of another.
func Recover(ctx context.Context, servers ...*Server) {
	volumes := map[string][]*raw{}
	for _, s := range servers {
		volumes[s.r.o.Restart.Volume] = append(volumes[s.r.o.Restart.Volume], s.r)
	}
	for _, mounts := range volumes {
		recoverVolume(ctx, mounts)
	}
	for _, s := range servers {
		if err := s.kept.Keep(); err != nil {
			s.r.log.Warn("the mount keeps the keeper of an earlier process", "dir", s.r.o.Dir, "err", err)
		}
		s.watch()
	}
}

func recoverVolume(ctx context.Context, mounts []*raw) {
	isNext := !slices.ContainsFunc(mounts, func(r *raw) bool { return !r.followsLastServer() })
	cutShort := false
	for _, r := range mounts {
		r.state.Generation++
		cutShort = r.state.Recovering.Swap(1) != 0 || cutShort
	}
	recoverNames(ctx, mounts, isNext, cutShort)
	for _, r := range mounts { // first, because the last close of a deleted file ends it
		r.reopenHandles(ctx)
	}
	for _, r := range mounts {
		r.unsynced.recover(ctx, isNext)
		r.unsynced.breakInheritedHandles()
		r.held.reclaim(ctx, isNext || r.o.Restart.LocksKept)
	}
	for _, r := range mounts {
		r.describeOwner()
		r.state.Recovering.Store(0)
	}
}

// followsLastServer reports whether nobody has seen or changed what the mount's last server has left.
func (r *raw) followsLastServer() bool {
	o, last := &r.o.Restart, r.state.Start
	return o.Start != 0 && last != 0 && (o.Exclusive || o.Start-last <= 1)
}

func (p *Parked) newServer(o Options) (*Server, error) {
	state := p.kept.State
	if err := errors.Join(o.setDefaults(), o.validate()); err != nil {
		return nil, err
	}
	state.Notifying.Store(0)
	s := newServer(o, state)
	s.kept, s.outdated = p.kept, state.Options != o.kernelOptions()
	const timelineShift = 32 // see meta.Timeline.NextStart
	rewound := o.Restart.Start != 0 && state.Start != 0 && o.Restart.Start>>timelineShift != state.Start>>timelineShift
	switch {
	case state.Volume != sha256.Sum256([]byte(o.Restart.Volume)):
		return nil, fsapi.Errorf(fsapi.Stale, "it showed another volume or store")
	case rewound: // inode numbers that the kernel has may be given out again
		return nil, fsapi.Errorf(fsapi.Stale, "the store has gone back to an earlier state")
	case o.PlainCache > 0, s.outdated && !p.InUse(o.Dir):
		return nil, fsapi.Errorf(fsapi.Invalid, "it had other options")
	}
	device, err := p.kept.Device()
	if err == nil {
		s.kernel, err = fuseconn.Resume(device, s.r, s.connOptions(), state.Settings)
	}
	if err == nil && !state.Settings.CanResend() {
		if device, err = s.kernel.Share(); err == nil {
			err = unix.Close(device)
		} else {
			_ = s.kernel.Close()
		}
	}
	if err != nil {
		return nil, fsapi.Wrap(fsapi.IO, err, "take over the mount on "+o.Dir)
	}
	s.attachKernel()
	s.r.o.Writeback = s.r.writeback
	s.r.cached.inherit()
	return s, nil
}

// Outdated reports whether a resumed mount still has earlier options than those given, because programs use it.
func (s *Server) Outdated() bool { return s.outdated }

// reopenConcurrency is how many files are reopened or locked at a time.
const reopenConcurrency = 32

// reopenHandles fills the tables of handles from the state. A handle whose file cannot be opened fails every use.
func (r *raw) reopenHandles(ctx context.Context) {
	var all errgroup.Group
	all.SetLimit(reopenConcurrency)
	var gone sync.Once
	for slot := range r.state.Handles.All() {
		h := &slot.Value
		cred := r.creds.of(&fuse.InHeader{Caller: fuse.Caller{Owner: fuse.Owner{Uid: h.Uid, Gid: h.Gid}}})
		if h.Traits.Load()&mountstate.HandleDir != 0 {
			r.dirs.restore(h.Number, &dirHandle{ino: h.Ino, cred: cred, number: h.Number, slot: slot})
			continue
		}
		f := &fileHandle{
			ino: h.Ino, cred: cred, flags: vfs.OpenFlags(h.Flags), appends: h.Traits.Load()&mountstate.HandleAppends != 0,
			number: h.Number, generation: h.Generation, slot: slot,
		}
		f.setID.Store(true) // the kernel's mode is not known
		r.files.restore(h.Number, f)
		all.Go(func() error {
			if err := r.reopen(ctx, f); err != nil {
				f.file = brokenFile{ino: f.ino, err: fsapi.Wrap(fsapi.Stale, err, "open the file again after a restart")}
				gone.Do(func() {
					r.log.Warn("open files are gone after the restart: their programs get errors", "dir", r.o.Dir, "inode", f.ino, "err", err)
				})
			}
			return nil
		})
	}
	_ = all.Wait() // no step fails
	r.files.findFree()
	r.dirs.findFree()
}

func (r *raw) reopen(ctx context.Context, f *fileHandle) error {
	file, err := r.fs.Open(ctx, f.cred, f.ino, f.flags&^(vfs.OpenTrunc|vfs.OpenExcl)|vfs.OpenReclaim)
	if err != nil {
		return err
	}
	h := &f.slot.Value
	if now := btimeAtOpen(file); h.Btime != 0 && !now.IsZero() && now.UnixNano() != h.Btime && cacheable(f.ino) {
		_ = file.Close() // nothing was written
		return errors.New("its inode number belongs to another file now")
	}
	f.file = file
	if traits := h.Traits.Load() & (mountstate.HandleBroken | mountstate.HandleFenced); traits != 0 {
		f.breakOff(traits)
	}
	return nil
}

// closeUndelivered closes the handle that an earlier process has opened for a request, if its reply did not arrive.
func (r *raw) closeUndelivered(h *fuse.InHeader) {
	if !fuseconn.IsResent(h) {
		return
	}
	tag := handleTag(h)
	r.files.each(func(_ uint64, f *fileHandle) {
		if f.number&^handleIndexMask == tag && f.generation != r.state.Generation {
			r.closeFile(f.number)
		}
	})
	r.dirs.each(func(_ uint64, d *dirHandle) {
		if d.number&^handleIndexMask == tag {
			r.closeDir(d.number)
		}
	})
}
