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

// State is what a running mount says of itself.
type State struct {
	Saved   bool               `json:"saved"`             // all that programs wrote before the question is durable on the server
	Saving  bool               `json:"saving,omitempty"`  // Saved is false only because that takes longer than the mount waits
	Offline *api.OfflineStatus `json:"offline,omitempty"` // nil without Options.Offline
}

// stateRequest asks for a State on the control socket. It ends with the stream and not with a newline: a mount of an
// earlier release takes every line for a request to unmount.
const stateRequest = "state"

// refreshRequest is stateRequest after offline.FS.Refresh.
const refreshRequest = "refresh"

// saveTimeout is how long a mount that is asked for its state waits for the server to save.
const saveTimeout = 2 * time.Second

// answerState serves one call of StateOf.
func (a *remoteMount) answerState(c net.Conn, refresh bool) {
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

// StateOf asks the mount that Run serves at dir, an absolute path, and takes a few seconds at most. fsapi.NotExist if no
// process of this user has mounted dir; fsapi.NotSupported if that is of an earlier release.
func StateOf(ctx context.Context, dir string) (State, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*saveTimeout)
	defer cancel()
	return askState(ctx, dir, stateRequest)
}

// Refresh is StateOf after the mount has applied the offline.Settings, which may take as long as a download. That goes on
// if ctx ends.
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
