package config

import (
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Containerd is [containerd].
type Containerd struct {
	Socket bool   `toml:"socket" doc:"Serve the socket run/containerd.sock in the data directory. Anyone who can open it may read, add and delete all blobs."`
	Volume string `toml:"volume" doc:"Volume that keeps the blobs. Empty: the default one."`
	Path   string `toml:"path" doc:"Directory in that volume. The server creates it for the first blob."`
}

func defaultContainerd() Containerd { return Containerd{Path: "/containerd"} }

func (c *Containerd) validate() error {
	for name := range strings.SplitSeq(c.Path, "/") {
		if name == ".." || name == "." || strings.Contains(name, "\x00") {
			return fsapi.Errorf(fsapi.Invalid, "containerd.path: %q is not a directory of a volume: want one such as /containerd", c.Path)
		}
	}
	return nil
}
