package mount

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs/remote"
)

// State is what a running mount says of itself.
type State struct {
	Saved bool `json:"saved"` // all that programs wrote before the question is durable on the server
}

// stateRequest asks for a State on the control socket. It ends with the stream and not with a newline: a mount of an
// earlier release takes every line for a request to unmount.
const stateRequest = "state"

// saveTimeout is how long a mount that is asked for its state waits for the server to save.
const saveTimeout = 2 * time.Second

// answerState serves one call of StateOf.
func (a *remoteMount) answerState(c net.Conn) {
	ctx, cancel := context.WithTimeout(context.Background(), saveTimeout)
	defer cancel()
	s := State{Saved: remote.SaveChanges(ctx, a.fs) == nil}
	_ = c.SetDeadline(time.Now().Add(time.Second))
	_ = json.NewEncoder(c).Encode(s) // the caller may have gone
}

// StateOf asks the mount that Run serves at dir, an absolute path, and takes a few seconds at most. fsapi.NotExist if no
// process of this user has mounted dir; fsapi.NotSupported if that is of an earlier release.
func StateOf(ctx context.Context, dir string) (s State, err error) {
	c, err := (&net.Dialer{}).DialContext(ctx, "unix", controlSocket(dir))
	if err != nil {
		return s, fsapi.Errorf(fsapi.NotExist, "%s is not mounted", dir)
	}
	defer func() { _ = c.Close() }()
	_ = c.SetDeadline(time.Now().Add(2 * saveTimeout))
	if _, err = io.WriteString(c, stateRequest); err == nil {
		err = c.(*net.UnixConn).CloseWrite()
	}
	if err == nil {
		err = json.NewDecoder(c).Decode(&s)
	}
	if errors.Is(err, io.EOF) {
		return s, fsapi.Errorf(fsapi.NotSupported, "the mount runs an earlier release, until the next login")
	}
	return s, fsapi.Wrap(fsapi.IO, err, "ask the mount")
}
