//go:build !linux

package keeper

// StopByTerm returns what SIGTERM means for this process.
func StopByTerm() Stop { return StopLasting }

// Revive does nothing, because there is no systemd.
func Revive() {}

// CloseInherited does nothing, because there are no keepers.
func CloseInherited(string) {}

// IsKept returns false, because there are no keepers.
func IsKept(string) bool { return false }
