//go:build !amd64 || purego

package md5lanes

func vectors() bool { return false }

func blocks(*[4][8]uint32, *[8]*byte, int) { panic("md5lanes: no code for this processor") }
