//go:build !amd64 || purego

package widegcm

func supported() bool { return false }

func decrypt(*roundKeys, *[16]element, *element, *element, *byte, *byte, int) {
	panic("widegcm: no code for this processor")
}

func expand(*roundKeys, *[32]byte) { panic("widegcm: no code for this processor") }
