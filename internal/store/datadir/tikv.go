package datadir

import (
	"context"
	"errors"
	"log/slog"
	"os"

	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// ClusterOpener connects to the TiKV cluster of a configuration.
type ClusterOpener func(ctx context.Context, e config.Engine, log *slog.Logger) (*tikvClient, error)

// connect returns the TiKV client, and connects on first use. CloseLayers closes it.
func (n *Node) connect(ctx context.Context) (*tikvClient, error) {
	if n.tikv == nil {
		n.Log.Warn("the TiKV engine is experimental, and has never run against a real TiKV cluster: use it only with data that you can afford to lose")
		c, err := n.Cluster(ctx, n.Config.Engine, n.Log)
		if err != nil {
			return nil, err
		}
		n.tikv = c
		n.OnClose(func() error {
			n.tikv = nil
			return c.Close()
		})
	}
	return n.tikv, nil
}

// refuseUnknownKeys is called when the TiKV cluster has no store, and fails if the data directory has a keyring.
// Unlike a bucket's cache, the directory may have drives that only this keyring decrypts, so it must not be
// replaced.
func (n *Node) refuseUnknownKeys() error {
	if _, err := n.FS.Stat(n.Dir.Keyring()); errors.Is(err, os.ErrNotExist) {
		return nil
	} else if err != nil {
		return fsapi.Wrap(fsapi.IO, err, "look into data directory "+n.Dir.Path)
	}
	return fsapi.Errorf(fsapi.Exist,
		"%s has the keyring of a store, and there is none at %s. Is the URL right? To move the store there, use strake meta load; "+
			"to begin a new one, give another directory with --data", n.Dir.Path, n.Config.Engine.URL)
}
