package main

import (
	"context"
	"os"
	"os/signal"
	"runtime/pprof"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/strakefs/strake/internal/core/chans"
)

// duplicateSignalWindow is how long after the first signal a further one counts as a duplicate. timeout(1), shells
// and service managers signal both a process and its group.
const duplicateSignalWindow = 2 * time.Second

// signalHandler turns signals into an orderly stop. The first signal cancels the command's context. A later one
// exits the process, unless the command has called holdExit.
type signalHandler struct {
	signals  chan os.Signal
	again    chan struct{}             // receives each SIGINT after the first signal, once holdExit was called
	exitHeld atomic.Bool               // set by holdExit
	first    atomic.Pointer[os.Signal] // nil: there has been none
}

// stopSignals returns the signals that stop a command. They include SIGHUP, unless the process was started with it
// ignored, as by nohup(1).
func stopSignals() []os.Signal {
	list := []os.Signal{os.Interrupt, syscall.SIGTERM}
	if !signal.Ignored(syscall.SIGHUP) {
		list = append(list, syscall.SIGHUP)
	}
	return list
}

// handleSignals installs the handler, and returns a context that the first signal cancels.
func handleSignals() (context.Context, *signalHandler) {
	ctx, cancel := context.WithCancel(context.Background())
	e := &signalHandler{signals: make(chan os.Signal, 8), again: make(chan struct{}, 1)}
	signal.Notify(e.signals, stopSignals()...)
	go e.run(cancel)
	return ctx, e
}

func (e *signalHandler) run(cancel func()) {
	var first time.Time
	for sig := range e.signals {
		switch sig {
		case syscall.SIGPIPE:
			continue // the write fails with EPIPE instead
		case syscall.SIGQUIT:
			_ = pprof.Lookup("goroutine").WriteTo(os.Stderr, 2) // dump the stacks, as other Go programs do
		}
		switch {
		case first.IsZero():
			first = time.Now()
			e.first.Store(&sig)
			cancel()
		case !e.exitHeld.Load():
			if time.Since(first) >= duplicateSignalWindow {
				os.Exit(exitInterrupted)
			}
		case sig == os.Interrupt:
			chans.Wake(e.again)
		}
	}
}

// holdExit keeps signals from killing a process that may hold unsaved writes, such as a server or a mount. That
// includes SIGQUIT and SIGPIPE. The returned channel reports each further Ctrl-C, by which the user can abandon
// those writes. Other signals are not reported, because service managers and scripts repeat them.
func (e *signalHandler) holdExit() <-chan struct{} {
	e.exitHeld.Store(true)
	signal.Notify(e.signals, syscall.SIGPIPE, syscall.SIGQUIT)
	return e.again
}
