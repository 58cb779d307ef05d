package mount

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs/offline"
	"github.com/strakefs/strake/internal/vfs/remote"
)

// State is the status that a running mount reports on its control socket.
type State struct {
	Saved   bool               `json:"saved"`             // all writes before the request are durable on the server
	Saving  bool               `json:"saving,omitempty"`  // Saved is false because the flush outlasted saveTimeout
	Offline *api.OfflineStatus `json:"offline,omitempty"` // nil without Options.Offline
}

// stateRequest asks for a State on the control socket. It is terminated by EOF and not by a newline, because
// mounts of earlier releases treat every complete line as a request to unmount.
const stateRequest = "state"

// refreshRequest is like stateRequest, but first waits for offline.FS.Refresh.
const refreshRequest = "refresh"

// saveTimeout is how long a state request waits for the server to make earlier writes durable.
const saveTimeout = 2 * time.Second

// serveState flushes pending writes and replies to StateOf or Refresh.
func (a *remoteMount) serveState(c net.Conn, refresh bool) {
	if laptop, ok := a.fs.(*offline.FS); ok && refresh {
		select {
		case <-laptop.Refresh():
		case <-a.ended:
			return
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), saveTimeout)
	defer cancel()
	var s State
	switch fs := a.fs.(type) {
	case *remote.FS:
		s.Saved = fs.Unsaved.Commit(ctx) == nil
	case *offline.FS:
		s.Saved = fs.Commit(ctx) == nil
		s.Offline = new(fs.Status())
	}
	s.Saving = !s.Saved && ctx.Err() != nil
	_ = c.SetDeadline(time.Now().Add(time.Second))
	_ = json.NewEncoder(c).Encode(s) // the caller may have gone
}

// StateOf returns the state of the mount at dir, an absolute path, within a few seconds. It returns
// fsapi.NotExist if no process of this user has mounted dir, and fsapi.NotSupported if the process runs an
// earlier release.
func StateOf(ctx context.Context, dir string) (State, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*saveTimeout)
	defer cancel()
	return askState(ctx, dir, stateRequest)
}

// Refresh makes the mount apply its offline.Settings, which may involve a long download, and then returns its
// state. If ctx ends, the mount continues in the background.
func Refresh(ctx context.Context, dir string) (State, error) {
	return askState(ctx, dir, refreshRequest)
}

func askState(ctx context.Context, dir, request string) (s State, err error) {
	c, err := (&net.Dialer{}).DialContext(ctx, "unix", controlSocket(dir))
	if err != nil {
		return s, fsapi.Errorf(fsapi.NotExist, "%s is not mounted", dir)
	}
	defer func() { _ = c.Close() }()
	defer context.AfterFunc(ctx, func() { _ = c.SetDeadline(time.Now()) })()
	if _, err = io.WriteString(c, request); err == nil {
		err = c.(*net.UnixConn).CloseWrite()
	}
	if err == nil {
		err = json.NewDecoder(c).Decode(&s)
	}
	if err != nil && errors.Is(ctx.Err(), context.Canceled) {
		return s, fsapi.Errorf(fsapi.Interrupted, "the mount goes on in the background")
	} else if errors.Is(err, io.EOF) && request == refreshRequest {
		return s, fsapi.Errorf(fsapi.Closed, "%s was unmounted", dir)
	} else if errors.Is(err, io.EOF) {
		return s, fsapi.Errorf(fsapi.NotSupported, "the mount runs an earlier release, until the next login")
	}
	return s, fsapi.Wrap(fsapi.IO, err, "ask the mount")
}
