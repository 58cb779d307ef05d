//go:build darwin || light

package datadir

import (
	"context"
	"log/slog"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// The client of TiKV needs cgo on macOS, which the releases are built without. For the tag light, see internal/daemon/light.go.
var errNoTiKV = fsapi.Errorf(fsapi.NotSupported, "the TiKV engine is not built for macOS: run this server on Linux")

// tikvClient stands in for tikv.Client. None is ever made.
type tikvClient struct{}

func (*tikvClient) Objects(string) (object.Store, error)   { return nil, errNoTiKV }
func (*tikvClient) HasStore(context.Context) (bool, error) { return false, errNoTiKV }
func (*tikvClient) Close() error                           { return nil }

// OpenCluster returns fsapi.NotSupported in this build.
func OpenCluster(context.Context, config.Engine, *slog.Logger) (*tikvClient, error) {
	return nil, errNoTiKV
}

func (*Node) openTiKV(context.Context, *tikvClient) (SharedEngine, error) { return nil, errNoTiKV }
func (*Node) readTiKV(context.Context, *tikvClient) (SharedReader, error) { return nil, errNoTiKV }
