//go:build !amd64 || purego

package shapair

// Faster reports whether this processor hashes a pair in less time than one message after the other.
func Faster() bool { return false }

func blocks(*[2][8]uint32, *byte, *byte, int) { panic("shapair: no code for this processor") }
