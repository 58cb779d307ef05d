//go:build !linux || !(amd64 || arm64)

package validate

import "os"

// dropCache does nothing on this platform.
func dropCache(*os.File) {}
