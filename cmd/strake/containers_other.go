//go:build !linux || clientonly

package main

// Containers run on Linux, and so do the programs that give them volumes.
type (
	csiCmds    struct{}
	dockerCmds struct{}
)
