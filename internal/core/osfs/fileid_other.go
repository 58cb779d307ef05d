//go:build !linux && !darwin

package osfs

// FileID tells a file from every copy of it. This host cannot: it is "".
func FileID(string) string { return "" }
