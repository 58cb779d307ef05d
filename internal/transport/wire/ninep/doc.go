// Package ninep is the wire format of 9P2000.L, the dialect of the Plan 9 file protocol that
// Linux speaks to its file servers.
//
// The package only encodes, decodes and validates messages. Package door/ninep implements the server.
//
// A message consists of its size, type, tag and fields. Structs are named after the protocol's messages: a
// client sends a Twalk, and the server replies with an Rwalk or Rlerror that has the same tag. A fid is a
// handle for a file, whose number the client chooses. All integers are little-endian.
package ninep

import (
	"encoding/binary"
	"errors"
	"fmt"
)

// ErrFormat is wrapped by every error about a malformed message.
var ErrFormat = errors.New("not 9P2000.L")

var order = binary.LittleEndian

func malformed(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrFormat, fmt.Sprintf(format, args...))
}
