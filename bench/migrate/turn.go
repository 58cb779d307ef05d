package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"syscall"
	"time"

	"github.com/strakefs/strake/bench/rig"
)

// copyName is the directory of the volume that gets the copy.
const copyName = "copy"

// server is a Strake with its own mount.
type server struct{ rig.Machine }

func (s *server) data() string  { return s.Dir + "/data" }
func (s *server) mount() string { return s.Dir + "/mnt" }
func (s *server) copy() string  { return s.mount() + "/" + copyName }

func (s *server) start(ctx context.Context, binary string) error {
	if err := s.Serve(ctx, nil, binary, "serve", "--data", s.data(), "--mount", s.mount(), "--listen", "off"); err != nil {
		return err
	}
	return rig.Until(ctx, func() error {
		log, err := os.ReadFile(s.Dir + "/log")
		if err == nil && !strings.Contains(string(log), "\nready") {
			err = fmt.Errorf("the server is not ready:\n%s", log)
		}
		return err
	})
}

// turn copies a tree to a new server. It returns a figure for each of the workload's rows.
func (o *options) turn(ctx context.Context, w workload, c copier, source string, want totals) (figures []float64, err error) {
	s := &server{}
	if s.Dir, err = os.MkdirTemp(o.dir, "strake-migrate"); err != nil {
		return nil, err
	}
	defer func() {
		s.Kill()
		_ = syscall.Unmount(s.mount(), syscall.MNT_DETACH) // it may not have mounted
		err = errors.Join(err, os.RemoveAll(s.Dir))
	}()
	if err := s.start(ctx, o.strake); err != nil {
		return nil, err
	}
	syscall.Sync() // this turn must not pay for earlier writes
	runs, peakMiB := 1, 0.0
	if w.again {
		runs++
	}
	for range runs {
		cmd, start := s.Command(ctx, c.command(s, source)...), time.Now()
		if _, err := rig.Output(cmd); err != nil {
			return nil, err
		}
		// It calls syncfs on the mount, which alone makes nothing durable, and then waits for the server.
		if _, err := rig.Output(s.Command(ctx, o.strake, "flush", "--data", s.data())); err != nil {
			return nil, err
		}
		figures = append(figures, time.Since(start).Seconds())
		peakMiB = max(peakMiB, float64(cmd.ProcessState.SysUsage().(*syscall.Rusage).Maxrss)/1024)
	}
	got, err := count(s.copy())
	if err == nil && got != want {
		err = fmt.Errorf("the copy has %+v, the source %+v", got, want)
	}
	return append(figures, peakMiB), err
}
