//go:build !linux || clientonly

package main

// The CSI driver and the Docker plugin exist only in the full Linux build.
type (
	csiCmds    struct{}
	dockerCmds struct{}
)
