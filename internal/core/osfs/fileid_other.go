//go:build !linux && !darwin

package osfs

// FileID returns "": on this system a file cannot be distinguished from its copies.
func FileID(string) string { return "" }
