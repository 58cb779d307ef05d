//go:build !linux

package keeper

// StopByTerm returns what SIGTERM means for this process.
func StopByTerm() Stop { return StopLasting }

// Revive does nothing, because there is no systemd.
func Revive() {}
