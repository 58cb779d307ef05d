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

// sameAsk is how long after a signal another one is the same request: timeout(1),
// shells and service managers send it to a process and to its group.
const sameAsk = 2 * time.Second

// ending turns signals into one orderly end of the command.
type ending struct {
	came  chan os.Signal
	again chan struct{} // has a value when Ctrl-C came after the first signal, while serve is set
	serve atomic.Bool   // later signals do not end the process
}

// endSignals ask for the end: SIGHUP comes when a terminal or its connection has gone.
// Who ignores SIGHUP from the start, as nohup(1) has it, goes on without a terminal.
func endSignals() []os.Signal {
	list := []os.Signal{os.Interrupt, syscall.SIGTERM}
	if !signal.Ignored(syscall.SIGHUP) {
		list = append(list, syscall.SIGHUP)
	}
	return list
}

// newEnding returns a context that ends with the first signal.
func newEnding() (context.Context, *ending) {
	ctx, cancel := context.WithCancel(context.Background())
	e := &ending{came: make(chan os.Signal, 8), again: make(chan struct{}, 1)}
	signal.Notify(e.came, endSignals()...)
	go e.follow(cancel)
	return ctx, e
}

// follow ends the command at the first signal, and the process at a later one, unless
// the command wants to hear of those.
func (e *ending) follow(cancel func()) {
	var first time.Time
	for sig := range e.came {
		switch sig {
		case syscall.SIGPIPE:
			continue // the write has failed, which is all
		case syscall.SIGQUIT:
			_ = pprof.Lookup("goroutine").WriteTo(os.Stderr, 2) // what it is for in other programs, too
		}
		switch {
		case first.IsZero():
			first = time.Now()
			cancel()
		case !e.serve.Load():
			if time.Since(first) >= sameAsk {
				os.Exit(exitInterrupted)
			}
		case sig == os.Interrupt:
			chans.Wake(e.again)
		}
	}
}

// serving is for a command that holds what others have written. Only Ctrl-C is
// reported as asking again, since service managers and scripts repeat other signals.
// Nothing else ends the process: neither Ctrl-\, nor that nobody reads its output.
func (e *ending) serving() <-chan struct{} {
	e.serve.Store(true)
	signal.Notify(e.came, syscall.SIGPIPE, syscall.SIGQUIT)
	return e.again
}
