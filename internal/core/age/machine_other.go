//go:build !linux

package age

// MachineUnverified reports false, because only Linux runs on boards without a clock battery.
func MachineUnverified() bool { return false }
