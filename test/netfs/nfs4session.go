package netfs

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/strakefs/strake/internal/transport/wire/nfs4"
	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
	"github.com/strakefs/strake/test/nfs4c"
)

// NFS4 is a Client of NFSv4.2 that behaves as a hard mount: it keeps its session, waits for a server that is away, and
// reclaims what it had. It keeps delegations until they are recalled, and reads delegated files from its memory, so a change
// that recalls nothing shows as old content.
type NFS4 struct {
	export Export
	c      *nfs4c.Client
	ctx    context.Context
	stop   context.CancelFunc
	tender sync.WaitGroup
	// recalls has more room than a server gives delegations.
	recalls chan nfs4.Callback

	mu          sync.Mutex // held during each operation; guards the rest
	mounted     bool       // it was used
	live        bool       // it has a session, and has reclaimed
	delegations map[string]*delegation
	files       map[*File4]bool
	owners      int
	counts      Delegations
}

// delegation is kept by filehandle.
type delegation struct {
	nfs4.Delegation
	data []byte // nil: not known
}

// Delegations counts what became of those that a client got.
type Delegations struct{ Granted, Recalled, Reclaimed int }

const (
	renewEvery = 200 * time.Millisecond // which is also how soon a lost server is noticed
	retryAfter = 5 * time.Millisecond
)

// NewNFS4 makes a client, which mounts at its first use. No other client at its address may have its name. Dial must keep
// to one server for as long as that runs. Close ends the client.
func NewNFS4(e Export, name string) *NFS4 {
	d := &NFS4{export: e, recalls: make(chan nfs4.Callback, 1<<13), delegations: map[string]*delegation{}, files: map[*File4]bool{}}
	d.ctx, d.stop = context.WithCancel(context.Background())
	d.c = nfs4c.New(nfs4c.Options{Dial: e.Dial, Owner: name, Called: func(m nfs4.Callback) {
		if m.Op == nfs4.CBRecall {
			d.recalls <- m
		}
	}})
	d.tender.Go(d.tend)
	return d
}

// Close vanishes as a machine that is switched off.
func (d *NFS4) Close() {
	d.stop()
	d.tender.Wait()
	d.c.Close()
}

// Delegations are the counts so far.
func (d *NFS4) Delegations() Delegations {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.counts
}

// tend renews the lease and answers recalls between operations.
func (d *NFS4) tend() {
	renew := time.NewTicker(renewEvery)
	defer renew.Stop()
	for {
		select {
		case <-d.ctx.Done():
			return
		case m := <-d.recalls:
			d.mu.Lock()
			d.giveBack(m)
		case <-renew.C:
			if d.mu.Lock(); d.mounted {
				_, _ = d.do() // the next operation meets the same error
			}
		}
		d.mu.Unlock()
	}
}

func (d *NFS4) giveBack(m nfs4.Callback) {
	if had := d.delegations[string(m.Handle)]; had != nil && had.State.Other == m.State.Other {
		delete(d.delegations, string(m.Handle))
		d.counts.Recalled++
	}
	_, _ = d.do(&nfs4.PutFHArgs{Handle: m.Handle}, &nfs4.DelegReturnArgs{State: m.State}) // the file may be gone
}

func (d *NFS4) pause() error {
	select {
	case <-d.ctx.Done():
		return d.ctx.Err()
	case <-time.After(retryAfter):
		return nil
	}
}

func isAny(err error, targets ...error) bool {
	return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
}

// do is build for operations that have no stateid of an open file.
func (d *NFS4) do(ops ...nfs4.Args) (nfs4.Reply, error) {
	return d.build(func() []nfs4.Args { return ops })
}

// build carries out a compound, in a new session if need be. Its stateids are then others, so it is made again.
func (d *NFS4) build(ops func() []nfs4.Args) (r nfs4.Reply, err error) {
	for {
		if err = d.establish(); err == nil {
			r, err = d.exchange(ops()...)
		}
		if !isAny(err, nfs4.ErrBadSession, nfs4.ErrDeadSession, nfs4.ErrStaleClientID, nfs4c.ErrHungUp) {
			return r, withErrno(r, err)
		}
		if d.live = false; d.pause() != nil {
			return r, err
		}
	}
}

func withErrno(r nfs4.Reply, err error) error {
	status, ok := errors.AsType[nfs4.Status](err)
	if !ok || len(r.Results) == 0 {
		return err
	}
	errnos := map[nfs4.Status]error{
		nfs4.ErrNoEnt: syscall.ENOENT, nfs4.ErrPerm: syscall.EPERM, nfs4.ErrAccess: syscall.EACCES, nfs4.ErrDQuot: syscall.EDQUOT, nfs4.ErrNoSpc: syscall.ENOSPC,
		nfs4.ErrROFS: syscall.EROFS,
	}
	return errors.Join(fmt.Errorf("NFSv4 operation %d: %w", r.Results[len(r.Results)-1].Op, err), errnos[status])
}

// exchange carries out a compound in the present session. It waits where the server says so.
func (d *NFS4) exchange(ops ...nfs4.Args) (nfs4.Reply, error) {
	for {
		r, err := d.send(ops)
		if s := nfs4c.Last[nfs4.SequenceRes](r); s != nil && s.Flags&nfs4.SeqRecallableStateRevoked != 0 {
			return r, errors.New("the server has revoked a delegation, though each one that it recalled was returned")
		}
		if !isAny(err, nfs4.ErrDelay, nfs4.ErrGrace, nfs4.ErrRetryUncachedRep) || d.pause() != nil {
			return r, err
		}
		for d.live && len(d.recalls) > 0 {
			select {
			case m := <-d.recalls:
				d.giveBack(m)
			default:
			}
		}
	}
}

// send repeats one request until it is answered.
func (d *NFS4) send(ops []nfs4.Args) (nfs4.Reply, error) {
	q, err := d.c.Prepare(d.ctx, rpcmsg.Sys{Uid: d.export.UID, Gid: d.export.UID}, ops...)
	for ; err == nil; err = d.pause() {
		if r, err := q.Send(d.ctx); !errors.Is(err, nfs4c.ErrHungUp) {
			return r, err
		}
		if d.c.Connect(d.ctx) == nil {
			_ = d.c.Bind(d.ctx) // the request finds out whether the session is lost
		}
	}
	return nfs4.Reply{}, err
}

// establish makes a session unless there is one, and reclaims in it.
func (d *NFS4) establish() error {
	if d.live {
		return nil
	}
	err := d.c.Establish(d.ctx)
	if errors.Is(err, nfs4c.ErrHungUp) && d.c.Connect(d.ctx) == nil {
		err = d.c.Establish(d.ctx)
	}
	if err != nil {
		return err
	}
	d.mounted = true
	for _, handle := range slices.Collect(maps.Keys(d.delegations)) {
		if err := d.reclaimDelegation(handle); err != nil {
			return err
		}
	}
	for f := range d.files {
		if f.lost == nil {
			if f.lost = f.reclaim(); lostSession(f.lost) {
				err, f.lost = f.lost, nil
				return err
			}
		}
	}
	if _, err := d.exchange(&nfs4.ReclaimCompleteArgs{}); err != nil && !errors.Is(err, nfs4.ErrCompleteAlready) {
		return err
	}
	d.live = true
	return nil
}

func lostSession(err error) bool { return isAny(err, nfs4.ErrBadSession, nfs4.ErrDeadSession) }

// reclaimDelegation keeps what is known of the file only if the server gives the delegation back.
func (d *NFS4) reclaimDelegation(handle string) error {
	had := d.delegations[handle]
	a := &nfs4.OpenArgs{Access: nfs4.ShareRead, Owner: nfs4.Owner{Name: "reclaim"}, Claim: nfs4.ClaimPrevious, Had: had.Type}
	if had.Type == nfs4.DelegateWrite {
		a.Access = nfs4.ShareBoth
	}
	r, err := d.exchange(&nfs4.PutFHArgs{Handle: []byte(handle)}, a, &nfs4.CloseArgs{State: nfs4.Current()})
	switch res := nfs4c.Last[nfs4.OpenRes](r); {
	case lostSession(err):
		return err
	case res == nil || res.Delegation.Type != had.Type:
		delete(d.delegations, handle)
	default:
		had.Delegation = res.Delegation
		d.counts.Reclaimed++
	}
	return nil
}
