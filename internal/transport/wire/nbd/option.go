package nbd

import (
	"bytes"
	"encoding/binary"
	"io"
	"unicode/utf8"
)

var order = binary.BigEndian

// GreetingSize is the length of the server's greeting in bytes.
const GreetingSize = 18

// AppendGreeting appends the first bytes that a server sends.
func AppendGreeting(b []byte, f HandshakeFlags) []byte {
	b = order.AppendUint64(b, MagicServer)
	b = order.AppendUint64(b, MagicOption)
	return order.AppendUint16(b, uint16(f))
}

// ParseGreeting reads the GreetingSize bytes of AppendGreeting.
func ParseGreeting(b []byte) (HandshakeFlags, error) {
	if len(b) != GreetingSize || order.Uint64(b) != MagicServer || order.Uint64(b[8:]) != MagicOption {
		return 0, malformed("a greeting that is not of newstyle negotiation")
	}
	return HandshakeFlags(order.Uint16(b[16:])), nil
}

// AppendOption appends an option with its data.
func AppendOption(b []byte, o Option, data []byte) []byte {
	b = order.AppendUint64(b, MagicOption)
	b = order.AppendUint32(b, uint32(o))
	b = order.AppendUint32(b, uint32(len(data)))
	return append(b, data...)
}

// OptionHeader is the fixed part of an option. Size bytes of data follow it.
type OptionHeader struct {
	Option Option
	Size   uint32
}

// OptionHeaderSize is the encoded size of an OptionHeader in bytes.
const OptionHeaderSize = 16

// ParseOptionHeader reads OptionHeaderSize bytes.
func ParseOptionHeader(b []byte) (OptionHeader, error) {
	if len(b) != OptionHeaderSize || order.Uint64(b) != MagicOption {
		return OptionHeader{}, malformed("an option without its magic number")
	}
	return OptionHeader{Option(order.Uint32(b[8:])), order.Uint32(b[12:])}, nil
}

// AppendReply appends a reply to an option.
func AppendReply(b []byte, to Option, r OptionReply, data []byte) []byte {
	b = order.AppendUint64(b, MagicReply)
	b = order.AppendUint32(b, uint32(to))
	b = order.AppendUint32(b, uint32(r))
	b = order.AppendUint32(b, uint32(len(data)))
	return append(b, data...)
}

// ReadReply reads a reply to an option, with at most MaxOption bytes of data.
func ReadReply(r io.Reader) (to Option, rep OptionReply, data []byte, err error) {
	var h [20]byte
	if _, err := io.ReadFull(r, h[:]); err != nil {
		return 0, 0, nil, err
	}
	size := order.Uint32(h[16:])
	if order.Uint64(h[:]) != MagicReply || size > MaxOption {
		return 0, 0, nil, malformed("a reply without its magic number, or with %d bytes", size)
	}
	data = make([]byte, size)
	_, err = io.ReadFull(r, data)
	return Option(order.Uint32(h[8:])), OptionReply(order.Uint32(h[12:])), data, err
}

// Go is the data of OptInfo and OptGo.
type Go struct {
	Name string
	Want []InfoType // information asked for besides InfoExport
}

// Append appends the data.
func (g *Go) Append(b []byte) []byte {
	b = appendString(b, g.Name)
	b = order.AppendUint16(b, uint16(len(g.Want)))
	for _, w := range g.Want {
		b = order.AppendUint16(b, uint16(w))
	}
	return b
}

// ParseGo decodes the data of OptInfo or OptGo.
func ParseGo(b []byte) (Go, error) {
	name, b, err := cutString(b)
	if err != nil {
		return Go{}, err
	}
	if len(b) < 2 || len(b) != 2+2*int(order.Uint16(b)) {
		return Go{}, malformed("a list of information requests with a wrong length")
	}
	g := Go{Name: name}
	for b = b[2:]; len(b) > 0; b = b[2:] {
		g.Want = append(g.Want, InfoType(order.Uint16(b)))
	}
	return g, nil
}

// MetaContexts is the data of OptListMetaContext and OptSetMetaContext.
type MetaContexts struct {
	Name    string // of the device
	Queries []string
}

// Append appends the data.
func (m *MetaContexts) Append(b []byte) []byte {
	b = appendString(b, m.Name)
	b = order.AppendUint32(b, uint32(len(m.Queries)))
	for _, q := range m.Queries {
		b = appendString(b, q)
	}
	return b
}

// ParseMetaContexts decodes the data of OptListMetaContext or OptSetMetaContext.
func ParseMetaContexts(b []byte) (MetaContexts, error) {
	name, b, err := cutString(b)
	if err != nil {
		return MetaContexts{}, err
	}
	if len(b) < 4 || uint64(order.Uint32(b)) > uint64(len(b))/4 {
		return MetaContexts{}, malformed("more queries than the option has room for")
	}
	m, n := MetaContexts{Name: name}, order.Uint32(b)
	b = b[4:]
	for range n {
		var q string
		if q, b, err = cutString(b); err != nil {
			return MetaContexts{}, err
		}
		m.Queries = append(m.Queries, q)
	}
	if len(b) > 0 {
		return MetaContexts{}, malformed("%d bytes after the last query", len(b))
	}
	return m, nil
}

// AppendMetaContext appends the data of a RepMetaContext.
func AppendMetaContext(b []byte, id uint32, name string) []byte {
	return append(order.AppendUint32(b, id), name...)
}

// AppendServer appends the data of a RepServer.
func AppendServer(b []byte, name, description string) []byte {
	return append(appendString(b, name), description...)
}

// ParseServer decodes the data of a RepServer.
func ParseServer(b []byte) (name, description string, err error) {
	name, b, err = cutString(b)
	return name, string(b), err
}

// Export holds an export's size in bytes and its transmission flags.
type Export struct {
	Size  uint64
	Flags ExportFlags
}

// AppendInfo appends the data of a RepInfo of type InfoExport.
func (e Export) AppendInfo(b []byte) []byte {
	return e.Append(order.AppendUint16(b, uint16(InfoExport)), false)
}

// Append appends the reply to OptExportName. zeroes adds the 124 reserved bytes, which are required unless the
// client has set NoZeroes.
func (e Export) Append(b []byte, zeroes bool) []byte {
	b = order.AppendUint64(b, e.Size)
	b = order.AppendUint16(b, uint16(e.Flags))
	if zeroes {
		b = append(b, make([]byte, 124)...)
	}
	return b
}

// ParseExport decodes the first 10 bytes of the reply to OptExportName.
func ParseExport(b []byte) (Export, error) {
	if len(b) != 10 {
		return Export{}, malformed("an export of %d bytes", len(b))
	}
	return Export{order.Uint64(b), ExportFlags(order.Uint16(b[8:]))}, nil
}

// BlockSize holds a server's size constraints in bytes.
type BlockSize struct {
	Min       uint32
	Preferred uint32
	Max       uint32 // maximum payload
}

// AppendInfo appends the data of a RepInfo of type InfoBlockSize.
func (s BlockSize) AppendInfo(b []byte) []byte {
	b = order.AppendUint16(b, uint16(InfoBlockSize))
	b = order.AppendUint32(b, s.Min)
	b = order.AppendUint32(b, s.Preferred)
	return order.AppendUint32(b, s.Max)
}

// AppendInfoText appends the data of a RepInfo of type InfoName or InfoDescription.
func AppendInfoText(b []byte, t InfoType, text string) []byte {
	return append(order.AppendUint16(b, uint16(t)), text...)
}

func appendString(b []byte, s string) []byte {
	return append(order.AppendUint32(b, uint32(len(s))), s...)
}

// cutString decodes a length-prefixed string and returns the remaining bytes.
func cutString(b []byte) (s string, rest []byte, err error) {
	if len(b) < 4 || uint64(order.Uint32(b)) > uint64(len(b)-4) {
		return "", nil, malformed("a string that is longer than its message")
	}
	n := order.Uint32(b)
	s, err = ParseString(b[4 : 4+n])
	return s, b[4+n:], err
}

// ParseString checks a string: UTF-8 of at most MaxString bytes without NUL.
func ParseString(b []byte) (string, error) {
	if len(b) > MaxString || !utf8.Valid(b) || bytes.IndexByte(b, 0) >= 0 {
		return "", malformed("a string that has over %d bytes, a NUL or no UTF-8", MaxString)
	}
	return string(b), nil
}

// ParseClientFlags reads the 4 bytes that a client answers a greeting with.
func ParseClientFlags(b []byte) (HandshakeFlags, error) {
	if len(b) != 4 {
		return 0, malformed("flags of %d bytes", len(b))
	}
	f := HandshakeFlags(order.Uint32(b))
	if f&^(FixedNewstyle|NoZeroes) != 0 {
		return 0, malformed("unknown flags %#x of a client", uint32(f))
	}
	return f, nil
}

// AppendClientFlags appends the client's response to the greeting.
func AppendClientFlags(b []byte, f HandshakeFlags) []byte { return order.AppendUint32(b, uint32(f)) }
