package connection

import (
	"context"
	"errors"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Rewind returns the server's last recovery or rollback, if this computer was connected before it and its user has not
// accepted it. Otherwise the result is zero, as it is with a server of an earlier release.
func (s *Server) Rewind(ctx context.Context) (api.Rewind, error) {
	c := s.Client()
	defer c.CloseIdle()
	r, err := client.Invoke(ctx, c, apiv1.LastRewind, api.Empty{})
	if errors.Is(err, fsapi.NotExist) || errors.Is(err, fsapi.NotSupported) || errors.Is(err, fsapi.Access) {
		err = nil
	}
	if err != nil || !r.At.After(s.Device.Created) || r.At.Equal(s.AcceptedRewind) {
		return api.Rewind{}, err
	}
	return r, nil
}

// AcceptRewind saves that the user knows of r. It returns the errors of File.Update.
func (s *Server) AcceptRewind(r api.Rewind) error {
	return s.file.Update(s.Device.ID, func(now *Saved) { now.AcceptedRewind = r.At })
}
