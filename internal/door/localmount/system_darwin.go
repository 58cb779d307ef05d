package localmount

import (
	"context"
	"log/slog"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs/remote"
)

func mount(o *Options) (Server, error) { return mountNFS(o, macKernel{}) }

func findParked(string, *slog.Logger) (Parked, error) {
	return nil, fsapi.Errorf(fsapi.NotExist, "on macOS a mount ends with its process")
}

func recoverMounts(context.Context, []Server) {}

func prepare(dir string) error { return (&nfsMount{kernel: macKernel{}}).prepare(dir) }

// Suit sets the options of a session that depend on how it is mounted. An NFS door takes the defaults, as on a node:
// it must have no directory leases, since its replies promise that names are durable.
func Suit(*remote.Options, *Options) {}
