//go:build !unix

package connection

// lockDir does nothing: without mounts, no process changes the file in the background.
func lockDir(string) (unlock func()) { return func() {} }
