package stream

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// ShutdownGrace is how long a stopping server waits for requests in flight.
const ShutdownGrace = 10 * time.Second

// ListenSocket listens on a Unix socket, replacing any that a killed server left behind. The caller must hold a
// lock that proves that no other server uses the path.
func ListenSocket(sock string) (net.Listener, error) {
	if err := os.MkdirAll(filepath.Dir(sock), 0o700); err != nil {
		return nil, fsapi.Wrap(fsapi.IO, err, "make the directory of the socket")
	}
	if err := os.Remove(sock); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, fsapi.Wrap(fsapi.IO, err, "remove the old socket")
	}
	l, err := net.Listen("unix", sock)
	if err != nil {
		return nil, fsapi.Errorf(fsapi.IO,
			"listen on %s: %w (a socket's path has at most 107 bytes, on macOS 103: choose a shorter data directory)", sock, err)
	}
	return l, nil
}
