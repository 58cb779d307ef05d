package nbd

import "unicode/utf8"

// Request is a request header of the transmission phase. For CmdWrite, Length bytes of payload follow.
type Request struct {
	Flags   CommandFlags
	Command Command
	Cookie  uint64 // comes back in the reply
	Offset  uint64
	Length  uint32
}

// RequestSize is the encoded size of a Request in bytes.
const RequestSize = 28

// Append appends the request.
func (r *Request) Append(b []byte) []byte {
	b = order.AppendUint32(b, MagicRequest)
	b = order.AppendUint16(b, uint16(r.Flags))
	b = order.AppendUint16(b, uint16(r.Command))
	b = order.AppendUint64(b, r.Cookie)
	b = order.AppendUint64(b, r.Offset)
	return order.AppendUint32(b, r.Length)
}

// ParseRequest reads RequestSize bytes.
func ParseRequest(b []byte) (Request, error) {
	if len(b) != RequestSize || order.Uint32(b) != MagicRequest {
		return Request{}, malformed("a request without its magic number")
	}
	return Request{
		Flags: CommandFlags(order.Uint16(b[4:])), Command: Command(order.Uint16(b[6:])),
		Cookie: order.Uint64(b[8:]), Offset: order.Uint64(b[16:]), Length: order.Uint32(b[24:]),
	}, nil
}

// SimpleSize is the length of a simple reply without data.
const SimpleSize = 16

// AppendSimple appends a simple reply. The data of a CmdRead follows it, unless e is set.
func AppendSimple(b []byte, cookie uint64, e Errno) []byte {
	b = order.AppendUint32(b, MagicSimple)
	b = order.AppendUint32(b, uint32(e))
	return order.AppendUint64(b, cookie)
}

// ParseSimple reads SimpleSize bytes.
func ParseSimple(b []byte) (cookie uint64, e Errno, err error) {
	if len(b) != SimpleSize || order.Uint32(b) != MagicSimple {
		return 0, 0, malformed("a simple reply without its magic number")
	}
	return order.Uint64(b[8:]), Errno(order.Uint32(b[4:])), nil
}

// Chunk is the header of a part of a structured reply. Length bytes follow it.
type Chunk struct {
	Flags  uint16 // ChunkDone
	Type   ChunkType
	Cookie uint64
	Length uint32
}

// ChunkSize is the encoded size of a Chunk in bytes.
const ChunkSize = 20

// Append appends the header.
func (c *Chunk) Append(b []byte) []byte {
	b = order.AppendUint32(b, MagicStructured)
	b = order.AppendUint16(b, c.Flags)
	b = order.AppendUint16(b, uint16(c.Type))
	b = order.AppendUint64(b, c.Cookie)
	return order.AppendUint32(b, c.Length)
}

// ParseChunk reads ChunkSize bytes.
func ParseChunk(b []byte) (Chunk, error) {
	if len(b) != ChunkSize || order.Uint32(b) != MagicStructured {
		return Chunk{}, malformed("a chunk without its magic number")
	}
	return Chunk{Flags: order.Uint16(b[4:]), Type: ChunkType(order.Uint16(b[6:])), Cookie: order.Uint64(b[8:]), Length: order.Uint32(b[16:])}, nil
}

// AppendData appends the header of a ChunkData for n bytes at off. The caller must send the data after it.
func AppendData(b []byte, cookie uint64, flags uint16, off uint64, n uint32) []byte {
	c := Chunk{Flags: flags, Type: ChunkData, Cookie: cookie, Length: 8 + n}
	return order.AppendUint64(c.Append(b), off)
}

// AppendHole appends a ChunkHole: n bytes at off are zeros.
func AppendHole(b []byte, cookie uint64, flags uint16, off uint64, n uint32) []byte {
	c := Chunk{Flags: flags, Type: ChunkHole, Cookie: cookie, Length: 12}
	return order.AppendUint32(order.AppendUint64(c.Append(b), off), n)
}

// AppendError appends a ChunkError, which ends its reply. A text over MaxString bytes is cut.
func AppendError(b []byte, cookie uint64, e Errno, text string) []byte {
	text = cutText(text)
	c := Chunk{Flags: ChunkDone, Type: ChunkError, Cookie: cookie, Length: uint32(6 + len(text))}
	b = order.AppendUint32(c.Append(b), uint32(e))
	return append(order.AppendUint16(b, uint16(len(text))), text...)
}

// ParseError decodes the payload of a ChunkError.
func ParseError(b []byte) (e Errno, text string, err error) {
	if len(b) < 6 || int(order.Uint16(b[4:])) > len(b)-6 {
		return 0, "", malformed("an error that is longer than its chunk")
	}
	return Errno(order.Uint32(b)), string(b[6 : 6+order.Uint16(b[4:])]), nil
}

// Extent is a block status descriptor.
type Extent struct {
	Length uint32
	Flags  uint32 // StateHole, StateZero
}

// AppendBlockStatus appends a ChunkBlockStatus, which ends its reply.
func AppendBlockStatus(b []byte, cookie uint64, context uint32, exts []Extent) []byte {
	c := Chunk{Flags: ChunkDone, Type: ChunkBlockStatus, Cookie: cookie, Length: uint32(4 + 8*len(exts))}
	b = order.AppendUint32(c.Append(b), context)
	for _, e := range exts {
		b = order.AppendUint32(order.AppendUint32(b, e.Length), e.Flags)
	}
	return b
}

// ParseBlockStatus decodes the payload of a ChunkBlockStatus.
func ParseBlockStatus(b []byte) (context uint32, exts []Extent, err error) {
	if len(b) < 12 || len(b)%8 != 4 {
		return 0, nil, malformed("a block status of %d bytes", len(b))
	}
	context = order.Uint32(b)
	for b = b[4:]; len(b) > 0; b = b[8:] {
		exts = append(exts, Extent{order.Uint32(b), order.Uint32(b[4:])})
	}
	return context, exts, nil
}

// cutText truncates s to at most MaxString bytes, at a UTF-8 character boundary.
func cutText(s string) string {
	if len(s) <= MaxString {
		return s
	}
	n := MaxString
	for n > 0 && !utf8.RuneStart(s[n]) {
		n--
	}
	return s[:n]
}
