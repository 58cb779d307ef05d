//go:build !linux

package csi

import (
	"context"

	"google.golang.org/grpc"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// registerNode fails, because the Node service requires Linux.
func registerNode(context.Context, *grpc.Server, *Options, *runner) error {
	return fsapi.Errorf(fsapi.NotSupported, "the CSI Node service requires Linux: choose --role controller")
}
