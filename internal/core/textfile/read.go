package textfile

import (
	"fmt"
	"io"
	"os"
)

// MaxSize bounds a file of settings, a policy, a secret or certificates, in bytes. The largest of these, a system's list
// of certificate authorities, has about a twentieth of it.
const MaxSize = 4 << 20

// Read is os.ReadFile for a file that a person names. It refuses one of more than MaxSize bytes, since a mistyped name may
// be that of a disk image or an endless device. It does not Decode.
func Read(name string) ([]byte, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return ReadAll(f, name)
}

// ReadAll is Read for an open file or a pipe, which name describes in the error.
func ReadAll(r io.Reader, name string) ([]byte, error) {
	b, err := io.ReadAll(io.LimitReader(r, MaxSize+1))
	if len(b) > MaxSize {
		return nil, fmt.Errorf("%s has more than %d MiB, which is the limit: check that it is the right file", name, MaxSize>>20)
	}
	return b, err
}
