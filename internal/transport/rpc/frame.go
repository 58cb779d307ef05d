package rpc

import (
	"encoding/binary"
	"errors"
	"io"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// The kinds of frame.
const (
	kindHello   = 1
	kindWelcome = 2
	kindCall    = 3
	kindReply   = 4
	kindFailure = 5
	kindCancel  = 6
	kindNotice  = 7
	kindPing    = 8
	kindPong    = 9
)

const headerLen = 24

// Bounds of a frame, in bytes.
const (
	MaxHead = 16 << 20
	MaxData = 16 << 20
)

// frameHeader is the fixed part of a frame; the package comment has its layout.
type frameHeader struct {
	headLen, dataLen int
	id               uint64
	arg              uint32 // a call's timeout in milliseconds, or a failure's code
	op               uint16
	kind             uint8
}

func (f *frameHeader) put(b *[headerLen]byte) {
	binary.BigEndian.PutUint32(b[0:], uint32(f.headLen))
	binary.BigEndian.PutUint32(b[4:], uint32(f.dataLen))
	binary.BigEndian.PutUint64(b[8:], f.id)
	binary.BigEndian.PutUint32(b[16:], f.arg)
	binary.BigEndian.PutUint16(b[20:], f.op)
	b[22], b[23] = f.kind, 0
}

// readFrame reads a frame's header. It returns fsapi.Invalid for an unknown kind or excessive lengths.
func readFrame(r io.Reader) (f frameHeader, err error) {
	var b [headerLen]byte
	if _, err := io.ReadFull(r, b[:]); err != nil {
		return f, err
	}
	head, data := binary.BigEndian.Uint32(b[0:]), binary.BigEndian.Uint32(b[4:])
	f = frameHeader{int(head), int(data), binary.BigEndian.Uint64(b[8:]), binary.BigEndian.Uint32(b[16:]), binary.BigEndian.Uint16(b[20:]), b[22]}
	if head > MaxHead || data > MaxData || f.kind < kindHello || f.kind > kindPong || b[23] != 0 {
		return f, fsapi.Errorf(fsapi.Invalid, "the other end does not speak Strake's protocol")
	}
	return f, nil
}

// readHead reads a frame's head: the encoded message between its header and its raw data.
func readHead(r io.Reader, f *frameHeader) ([]byte, error) {
	if f.headLen == 0 {
		return nil, nil
	}
	b := make([]byte, f.headLen)
	_, err := io.ReadFull(r, b)
	return b, err
}

// timeoutMillis rounds a timeout up to at least 1 ms, since 0 means none.
func timeoutMillis(d time.Duration) uint32 {
	return uint32(min(max((d+time.Millisecond-1)/time.Millisecond, 1), 1<<32-1))
}

// ErrBroken means that the connection ended before the reply arrived. The call may or may not have been executed.
var ErrBroken = errors.New("the connection was lost")
