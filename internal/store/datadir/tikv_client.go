//go:build !darwin && !light

package datadir

import (
	"context"
	"log/slog"

	"github.com/strakefs/strake/internal/backend/kv/tikv"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
)

type tikvClient = tikv.Client

// OpenCluster is the default ClusterOpener.
func OpenCluster(ctx context.Context, e config.Engine, log *slog.Logger) (*tikv.Client, error) {
	at, err := tikv.ParseURL(e.URL)
	if err != nil {
		return nil, fsapi.Errorf(fsapi.KindOf(err), "engine.url: %w", err)
	}
	return tikv.Connect(ctx, at, tikv.TLS{CA: e.TLSCA, Cert: e.TLSCert, Key: e.TLSKey}, log)
}

func (n *Node) tikvOptions(c *tikv.Client) tikv.Options {
	m := EngineMemoryOf(&n.Config)
	return tikv.Options{
		Client: c, WriterName: Hostname(), GCAge: n.Config.Engine.GC, CacheBytes: m.Cache, TailBytes: m.Tail, Clock: n.Clock, Log: n.Log,
	}
}

func (n *Node) openTiKV(ctx context.Context, c *tikv.Client) (SharedEngine, error) {
	return asShared(tikv.Open(ctx, n.tikvOptions(c)))
}

func (n *Node) readTiKV(ctx context.Context, c *tikv.Client) (SharedReader, error) {
	v, err := tikv.OpenView(ctx, n.tikvOptions(c))
	if err != nil {
		return nil, err
	}
	return v, nil
}
