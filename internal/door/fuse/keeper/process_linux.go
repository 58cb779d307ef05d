package keeper

import (
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/host"
	"github.com/strakefs/strake/internal/door/fuse/mountstate"
	"github.com/strakefs/strake/internal/transport/fuseconn"
)

// The descriptors that a keeper inherits.
const (
	deviceFD = 3 + iota
	stateFD
	firstOwnerFD
	listenerFD
)

const (
	// ownerPoll is the time between checks whether the owner has died without closing its socket.
	ownerPoll = 2 * time.Second
	// parkedPoll is the time between checks whether waiting programs were killed.
	parkedPoll = 100 * time.Millisecond
	// stuckAfter is how long a dead owner may take to exit, before requests are failed to free its threads.
	stuckAfter = time.Second
	// unseenWait is how long a thread of another PID namespace waits after a signal, which may have been fatal.
	unseenWait = 10 * time.Second
)

// Hooks are what a keeper needs to know of processes and mounts. All are required.
type Hooks struct {
	// Dying reports whether a thread has been killed, and ExitsWithFailure whether it has begun an exit with a code other than 0.
	Dying, ExitsWithFailure func(pid uint32) bool
	// IsForkOf reports whether a thread is a child of the process whose thread opener has opened a file, and has not
	// begun another program.
	IsForkOf func(child, opener uint32, dev uint64, ino fsapi.Ino) bool
	// Abort ends the connection with a device number, whoever has its descriptor.
	Abort func(dev uint64) error
}

// process is the state of a keeper.
type process struct {
	Hooks
	state    *mountstate.State
	listener int // -1: none
	signals  int // readable after SIGTERM or SIGINT
	ending   bool

	owner     int // the socket; -1: none
	ownerPID  int
	deadSince time.Time       // when the owner was found dead; zero: it was not
	queue     *fuseconn.Queue // nil while an owner serves, or if the kernel cannot resend
}

// Main runs a keeper until its connection ends or it is dismissed.
func Main(h Hooks) {
	p := &process{Hooks: h, listener: -1, signals: signalPipe()}
	_ = os.WriteFile("/proc/self/comm", []byte(Name), 0) // for ps
	var err error
	if p.state, err = mountstate.Observe(os.NewFile(stateFD, "mount state")); err != nil {
		return
	}
	if listens, err := unix.GetsockoptInt(listenerFD, unix.SOL_SOCKET, unix.SO_ACCEPTCONN); err == nil && listens == 1 {
		p.listener = listenerFD
	}
	p.setOwner(firstOwnerFD)
	for p.step() {
	}
}

// signalPipe returns a descriptor that has a byte to read for each request to end.
func signalPipe() int {
	var pipe [2]int
	if unix.Pipe2(pipe[:], unix.O_CLOEXEC) != nil {
		return -1
	}
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGTERM, syscall.SIGINT)
	go func() {
		for range signals {
			_, _ = unix.Write(pipe[1], []byte{0})
		}
	}()
	return pipe[0]
}

func (p *process) setOwner(socket int) {
	p.owner, p.ownerPID, p.deadSince = socket, 0, time.Time{}
	if peer, err := unix.GetsockoptUcred(socket, unix.SOL_SOCKET, unix.SO_PEERCRED); err == nil {
		p.ownerPID = int(peer.Pid)
	}
}

// step waits for an event and handles it. It reports whether the keeper goes on.
func (p *process) step() bool {
	owner, signalled, taker := p.wait()
	if signalled {
		_, _ = unix.Read(p.signals, make([]byte, 1))
		p.ending = true
		_, _ = unix.Write(p.owner, []byte{msgEnding}) // there may be none
	}
	if owner {
		if n, _ := unix.Read(p.owner, make([]byte, 1)); n == 1 { // msgQuit
			return false
		}
		_ = unix.Close(p.owner)
		p.owner = -1
	}
	if p.owner >= 0 && p.deadSince.IsZero() {
		p.checkOwner(taker)
		return true
	}
	if !p.park() {
		p.end()
		return false
	}
	if taker && p.owner < 0 {
		p.handOver()
	}
	return true
}

// wait reports which descriptors are readable. While an owner serves, it must not poll the device: the kernel would wake
// this process at each request.
func (p *process) wait() (owner, signalled, taker bool) {
	fds := []unix.PollFd{{Fd: int32(p.owner)}, {Fd: int32(p.signals)}, {Fd: int32(p.listener)}, {Fd: -1}}
	timeout := parkedPoll
	switch {
	case p.owner >= 0 && p.deadSince.IsZero():
		timeout = ownerPoll
	case p.owner >= 0: // a taker waits until the dead owner is gone
		fds[2].Fd = -1
	case p.queue != nil:
		fds[3].Fd = deviceFD
	}
	for i := range fds {
		fds[i].Events = unix.POLLIN
	}
	_, _ = unix.Poll(fds, int(timeout.Milliseconds())) // after EINTR nothing is readable
	return fds[0].Revents != 0, fds[1].Revents != 0, fds[2].Revents != 0
}

// checkOwner notices an owner that has died with its socket open, and refuses a taker otherwise.
func (p *process) checkOwner(taker bool) {
	if start, _ := host.ProcessStart(p.ownerPID); start != "" && p.Dying(uint32(p.ownerPID)) { // else it may be hidden
		p.deadSince = time.Now()
		return
	}
	if !taker {
		return
	}
	if socket, _, err := unix.Accept4(p.listener, unix.SOCK_CLOEXEC); err == nil {
		_, _ = unix.Write(socket, []byte{msgBusy})
		_ = unix.Close(socket)
	}
}

// park looks after the connection while nobody serves it. It reports whether to wait any longer.
func (p *process) park() bool {
	h := p.state.Header
	h.Deadline.CompareAndSwap(0, int64(host.Uptime()+h.RestartTimeout()))
	ownerIsGone := p.owner < 0
	if hasEnded(deviceFD) || isOverdue(h) {
		return false
	}
	if p.queue == nil && h.Settings.CanResend() && (ownerIsGone || p.ownerIsStuck()) {
		var err error
		if p.queue, err = fuseconn.NewQueue(deviceFD, h.Settings); err != nil {
			return false
		}
	}
	if p.queue == nil {
		return !p.ownerIsStuck() && (!ownerIsGone || !p.ending)
	}
	p.queue.Fill()
	p.answerUrgent()
	return !ownerIsGone || !p.ending
}

// ownerIsStuck reports whether a thread of the dead owner still waits in the kernel. One that sends a notification waits
// for the requests that have locked its directory or page, and keeps the data directory locked.
func (p *process) ownerIsStuck() bool {
	return p.owner >= 0 && time.Since(p.deadSince) >= stuckAfter && p.state.Notifying.Load() > 0
}

// answerUrgent answers the requests that must not wait for the next owner: closes that have nothing to do, those whose
// callers have given up, and one that may block a stuck owner.
func (p *process) answerUrgent() {
	stuck := p.ownerIsStuck()
	closes := sync.OnceValue(func() *closeTable { return readCloseTable(p.state) })
	p.queue.Answer(func(w *fuseconn.Waiting) (unix.Errno, bool) {
		interrupted := !w.Interrupted.IsZero()
		givenUp := interrupted && (p.Dying(w.PID) || w.PID == 0 && time.Since(w.Interrupted) >= unseenWait)
		switch {
		case w.IsClose() && closes().needsNoOwner(w, p.Hooks):
			closes().releaseLocks(w)
			return 0, true
		case w.IsClose() && (givenUp || p.Dying(w.PID) || p.ExitsWithFailure(w.PID)):
			closes().releaseLocks(w)
			return unix.EIO, true
		case givenUp || interrupted && w.IsLockWait():
			return unix.EINTR, true
		case stuck && w.MayHoldKernelLock():
			stuck = false
			return unix.ECONNABORTED, true
		}
		return 0, false
	})
}

// handOver makes a taker the owner.
func (p *process) handOver() {
	socket, _, err := unix.Accept4(p.listener, unix.SOCK_CLOEXEC)
	if err != nil {
		return
	}
	if !isOwnUser(socket) {
		_ = unix.Close(socket)
		return
	}
	p.releaseQueue()
	_ = unix.Sendmsg(socket, []byte{msgTake}, unix.UnixRights(deviceFD, stateFD, p.listener), nil, unix.MSG_NOSIGNAL) // else the socket is closed
	p.setOwner(socket)
}

func (p *process) releaseQueue() {
	if p.queue != nil {
		_ = p.queue.Release() // it fails only if the connection has ended
		p.queue = nil
	}
}

// end lets the connection go. Only after a signal may systemd's copy keep it for the next keeper.
func (p *process) end() {
	p.releaseQueue()
	if !hasEnded(deviceFD) && (isOverdue(p.state.Header) || p.owner >= 0) {
		_ = p.Abort(p.state.Dev) // else it ends with its last descriptor
	}
	_ = unix.Close(p.listener)
	removeUnusedSocket(p.state.Dev)
}
