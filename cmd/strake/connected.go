package main

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/client/connection"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/discovery"
)

// searchTimeout is how long a paired computer listens for its server's announcement.
const searchTimeout = 4 * time.Second

// searchNetwork implements connection.Search by multicast DNS.
func searchNetwork(ctx context.Context, found func(url string)) {
	if os.Getenv("STRAKE_DISCOVER") != "off" {
		_ = discovery.Watch(ctx, searchTimeout, found) // without multicast nothing is found
	}
}

// savedServer returns the server that 'strake connect' has saved, or fsapi.NotExist.
func savedServer() (*connection.Server, error) {
	file, err := connection.DefaultFile()
	if err != nil {
		return nil, err
	}
	return file.Open(searchNetwork)
}

// hasOwnServer reports whether this machine has a data directory. Its server may be down: a command that was meant for
// it must not reach another one then.
func (g *globals) hasOwnServer() bool {
	entries, err := os.ReadDir(g.Data)
	isServerFile := func(e fs.DirEntry) bool { return e.Name() != spoolName }
	return slices.ContainsFunc(entries, isServerFile) || err != nil && !errors.Is(err, fs.ErrNotExist)
}

// connected returns the saved server if the command should use it: the flags name no server, and this machine has
// none of its own. Otherwise it returns nil.
func (g *globals) connected() (*connection.Server, error) {
	named := g.Server != "" || g.Token != "" || g.TokenFile != "" || g.group != nil || g.Data != defaultData()
	if named || g.local || g.hasOwnServer() {
		return nil, nil // the other ways to a server apply
	}
	s, err := savedServer()
	if errors.Is(err, fsapi.NotExist) {
		err = nil
	}
	return s, err
}

// savedServer returns the server that 'strake connect' has saved if this mount should use it, and nil otherwise.
func (c *mountCmd) savedServer(g *globals) (*connection.Server, error) {
	switch {
	case c.Connected:
		return savedServer()
	case c.Via == "fuse" && c.User == "" && c.SecretFile == "" && c.Path == "" && !c.Print:
		return g.connected()
	}
	return nil, nil // the flags say what to mount
}

// attachSaved mounts a volume of a saved server, as the device's user.
func (c *mountCmd) attachSaved(g *globals, s *connection.Server) error {
	c.saved, c.User = s, s.Device.ID
	return c.attach(g, s.URLs[0])
}
