package localmount

import (
	"context"
	"log/slog"

	"github.com/strakefs/strake/internal/vfs/remote"
)

func mount(o *Options) (Server, error) { return mountNFS(o, macKernel{}) }

func prepare(dir string) error { return (&nfsMount{kernel: macKernel{}}).prepare(dir) }

// hookSync does nothing: sync(2) reaches an NFS server as WRITE and COMMIT.
func hookSync(func(context.Context) error, *slog.Logger) {}

// Suit sets the options of a session that depend on how it is mounted. An NFS door takes the defaults, as on a node:
// it must have no directory leases, since its replies promise that names are durable.
func Suit(*remote.Options, *Options) {}
