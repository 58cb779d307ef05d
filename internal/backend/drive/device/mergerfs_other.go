//go:build !linux

package device

func mergerfsBranches(string) []string { return nil }
