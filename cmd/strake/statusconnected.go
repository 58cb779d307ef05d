package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/client/connection"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/inert"
)

// connectionStatus is the status of a computer that 'strake connect' has set up.
type connectionStatus struct {
	Connected bool   `json:"connected"`
	Server    string `json:"server"` // the address that answered last
	User      string `json:"user"`
	Error     string `json:"error,omitempty"` // why it is not connected
	Dir       string `json:"dir,omitempty"`   // where it mounts; empty: nowhere
	Mounted   bool   `json:"mounted"`
	Saved     bool   `json:"saved"`                 // all that was written to Dir is durable on the server
	MountErr  string `json:"mount_error,omitempty"` // why Saved is not known
	Strays    string `json:"strays,omitempty"`      // directory with files that were saved while nothing was mounted

	// Rewind is set if the server may have lost files that it had saved. Saved describes only the changes since.
	Rewind  api.Rewind        `json:"rewind,omitzero"`
	Offline api.OfflineStatus `json:"offline,omitzero"`

	refused       bool  // the server refuses this computer
	busy          bool  // the mount is saving or reconnecting
	othersUnsaved bool  // another mount of this user needs attention
	rewindErr     error // why Rewind is not known
}

// saveState says whether the server has all that was written to a mount.
type saveState int

const (
	notSaved saveState = iota
	stillSaving
	allSaved
)

// savingTimeout is how long status waits for a busy mount whose server answers.
const savingTimeout = 20 * time.Second

// answerTimeout is how long status waits for the server of a connected computer. It must exceed searchTimeout.
const answerTimeout = 6 * time.Second

// onConnected prints the status of a connected computer. If the user may read the server's status, it prints that
// too, and the state of the connection does not affect the exit code.
func (c *statusCmd) onConnected(g *globals, s *connection.Server) error {
	st := connectionStatus{User: s.Device.User, Dir: s.Dir, Saved: true}
	var asking sync.WaitGroup
	if s.Dir != "" {
		asking.Go(func() { st.askMount(g.ctx, s) })
	}
	var others mountReports
	asking.Go(func() { others = surveyMounts(g, true) })
	server, err := askServer(g.ctx, s)
	asking.Wait()
	if err == nil {
		st.awaitSaved(g.ctx, func() { st.askMount(g.ctx, s) })
		if err := st.askRewind(g.ctx, s, c.AcceptLoss); err != nil {
			return err
		}
	}
	if g.ctx.Err() != nil {
		return fsapi.Wrap(fsapi.Interrupted, g.ctx.Err(), "ask for the status")
	}
	st.Server, st.othersUnsaved = s.Address(), others.needAttention()
	st.Connected = err == nil
	if err != nil {
		st.Error, st.refused = err.Error(), errors.Is(err, fsapi.Unauthorized)
	}
	err = g.out.value(machineStatus{server, &st, others}, func(w io.Writer) {
		st.print(w)
		others.print(w, true)
		if server != nil {
			if !c.isBrief(w) {
				fmt.Fprintln(w)
			}
			c.print(g, w, "on the server: ", server)
		}
	})
	if err != nil || server != nil {
		return err
	}
	if err = st.exit(c.Check); err == nil && c.Strict && !st.Rewind.At.IsZero() {
		return exitError{exitAttention, nil}
	}
	return err
}

// askServer returns the server's status, or nil if the user may not read it. It fails if the server is unreachable
// or refuses this computer.
func askServer(ctx context.Context, s *connection.Server) (*api.Status, error) {
	c := s.Client()
	defer c.CloseIdle()
	soon, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	switch err := s.Learn(soon, c); {
	case errors.Is(err, fsapi.NoDevice) || errors.Is(err, fsapi.Unauthorized):
		return nil, err
	case err != nil: // a cluster without a leader still has a status
		ctx, cancel = context.WithTimeout(ctx, answerTimeout)
		defer cancel()
	}
	c.EnableRetries()
	status, err := client.Invoke(ctx, c, apiv1.Status, api.Empty{})
	if errors.Is(err, fsapi.Access) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return &status, nil
}

// askRewind finds out whether the server has gone back in time. With accept it records that the user knows, and returns
// the error of that.
func (st *connectionStatus) askRewind(ctx context.Context, s *connection.Server, accept bool) error {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	r, err := s.Rewind(ctx)
	if st.rewindErr = err; accept && !r.At.IsZero() {
		return s.AcceptRewind(r)
	}
	st.Rewind = r
	return nil
}

// awaitSaved calls askMount again while the mount is busy, for at most savingTimeout.
func (st *connectionStatus) awaitSaved(ctx context.Context, askMount func()) {
	for end := time.Now().Add(savingTimeout); st.busy && time.Now().Before(end) && clock.Sleep(ctx, clock.Real, jobPoll) == nil; {
		askMount()
	}
}

func (st *connectionStatus) askMount(ctx context.Context, s *connection.Server) {
	saved, kept, err := mountState(ctx, s)
	st.Offline = kept
	st.busy = saved == stillSaving || kept.Away
	st.Mounted = !errors.Is(err, fsapi.NotExist)
	st.MountErr = ""
	if st.Mounted && err != nil {
		st.MountErr = err.Error()
	}
	st.Strays = strayDir(s)
	mountDirty := st.Mounted && saved != allSaved
	unsent := printUnsent(io.Discard, "", &kept, false)
	st.Saved = !mountDirty && !unsent && st.Strays == ""
}

func (st *connectionStatus) print(w io.Writer) {
	if st.Connected {
		inert.Fprintf(w, "connected to %s as %s\n", st.Server, st.User)
	} else {
		inert.Fprintf(w, "not connected as %s: %s\n", st.User, st.Error)
	}
	if r := st.Rewind; !r.At.IsZero() {
		to := "an earlier time"
		if !r.To.IsZero() {
			to = when(r.To)
		}
		fmt.Fprintf(w, "the server went back to %s, in a recovery at %s: check the files that you changed in between, "+
			"and then run 'strake status --accept-loss'\n", to, when(r.At))
	}
	switch {
	case st.Dir == "":
		return
	case st.Mounted && st.Connected && st.Offline.Away:
		inert.Fprintf(w, "mounted at %s, and still reconnecting: until then only offline folders can be read\n", st.Dir)
	case st.Mounted:
		inert.Fprintf(w, "mounted at %s\n", st.Dir)
	default:
		inert.Fprintf(w, "%s is not mounted: 'strake connect' mounts it\n", st.Dir)
	}
	printOffline(w, st.Dir, &st.Offline)
	switch unsent := printUnsent(w, st.Dir, &st.Offline, st.refused); {
	case st.Strays != "":
		inert.Fprintf(w, "not saved on the server yet: the files in %q, which 'strake connect' sends\n", st.Strays)
	case st.MountErr != "":
		inert.Fprintf(w, "it is not known whether everything is saved: %s\n", st.MountErr)
	case unsent:
	case !st.Saved:
		fmt.Fprintln(w, "some changes are not saved on the server yet: the mount sends them as soon as it can")
	case st.Mounted && !st.Rewind.At.IsZero():
		fmt.Fprintln(w, "the changes since that recovery are saved")
	case st.Mounted && st.rewindErr != nil:
		inert.Fprintf(w, "nothing is left to send, but it is not known whether the server has gone back in a recovery: %v\n", st.rewindErr)
	case st.Mounted:
		fmt.Fprintln(w, "everything is saved")
	}
}

// exit returns the error that sets the exit code for st. check selects the codes of 'status --check'.
func (st *connectionStatus) exit(check bool) error {
	unreachable, attention := 1, exitProblems
	if check {
		unreachable, attention = exitLost, exitAttention
	}
	switch {
	case !st.Connected:
		return exitError{unreachable, nil}
	case !st.Saved || st.othersUnsaved || st.Dir != "" && !st.Mounted:
		return exitError{attention, nil}
	}
	return nil
}
