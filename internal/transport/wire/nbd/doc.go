// Package nbd is the wire format of the Network Block Device protocol, as
// doc/proto.md of the NBD project specifies it: fixed newstyle negotiation, and
// simple and structured replies.
//
// The package only encodes, decodes and validates messages. Package door/nbd implements the server.
//
// A name here is that of the specification without its prefix: NBD_OPT_GO is OptGo.
// All numbers are big-endian.
package nbd

import (
	"errors"
	"fmt"
)

// ErrFormat is wrapped by every error about a malformed message.
var ErrFormat = errors.New("not the NBD protocol")

func malformed(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrFormat, fmt.Sprintf(format, args...))
}
