package ninep

// HeaderSize is the length in bytes of the message header: size[4] type[1] tag[2].
const HeaderSize = 7

// Message is a pointer to one of the message structs, such as Twalk.
type Message interface {
	// Type returns the message's type number.
	Type() Type
	fields(c *coder)
}

// Header is the common prefix of all messages.
type Header struct {
	Size uint32 // of the message with its header
	Type Type
	Tag  uint16
}

// ParseHeader reads the first HeaderSize bytes of a message.
func ParseHeader(b []byte) (Header, error) {
	if len(b) < HeaderSize {
		return Header{}, malformed("a header of %d bytes", len(b))
	}
	h := Header{order.Uint32(b), Type(b[4]), order.Uint16(b[5:])}
	if h.Size < HeaderSize {
		return h, malformed("a message of %d bytes", h.Size)
	}
	return h, nil
}

// put writes the header of a message of len(b) bytes.
func put(b []byte, t Type, tag uint16) {
	order.PutUint32(b, uint32(len(b)))
	b[4] = byte(t)
	order.PutUint16(b[5:], tag)
}

// Append appends a message with its header. It panics for strings of more than 65535 bytes.
func Append(b []byte, tag uint16, m Message) []byte {
	at := len(b)
	c := coder{b: append(b, make([]byte, HeaderSize)...), writes: true}
	m.fields(&c)
	put(c.b[at:], m.Type(), tag)
	return c.b
}

// Parse decodes b, a message without its header, into m. Byte slices in m alias b.
func Parse(b []byte, m Message) error {
	c := coder{b: b}
	m.fields(&c)
	if c.err == nil && len(c.b) > 0 {
		c.fail("%d bytes too many", len(c.b))
	}
	return c.err
}

// DataHeaderSize is the offset of the data in an Rread or Rreaddir.
const DataHeaderSize = HeaderSize + 4

// PutData fills in the header of an Rread or Rreaddir whose data is already in b[DataHeaderSize:].
func PutData(b []byte, t Type, tag uint16) {
	put(b, t, tag)
	order.PutUint32(b[HeaderSize:], uint32(len(b)-DataHeaderSize))
}

// WriteHeaderSize is the length of the fields between the header and the data of a Twrite.
const WriteHeaderSize = 16

// ParseWrite decodes the WriteHeaderSize bytes that precede the data of a Twrite, so that the caller can read
// the following count bytes into its own buffer.
func ParseWrite(b []byte) (m Twrite, count uint32, err error) {
	c := coder{b: b}
	u32(&c, &m.Fid)
	u64(&c, &m.Offset)
	u32(&c, &count)
	return m, count, c.err
}

// New returns a zero message of type t, or nil if 9P2000.L has no such type.
func New(t Type) Message {
	if int(t) >= len(makers) || makers[t] == nil {
		return nil
	}
	return makers[t]()
}

var makers = [...]func() Message{
	TypeRlerror:      func() Message { return new(Rlerror) },
	TypeTstatfs:      func() Message { return new(Tstatfs) },
	TypeRstatfs:      func() Message { return new(Rstatfs) },
	TypeTlopen:       func() Message { return new(Tlopen) },
	TypeRlopen:       func() Message { return new(Rlopen) },
	TypeTlcreate:     func() Message { return new(Tlcreate) },
	TypeRlcreate:     func() Message { return new(Rlcreate) },
	TypeTsymlink:     func() Message { return new(Tsymlink) },
	TypeRsymlink:     func() Message { return new(Rsymlink) },
	TypeTmknod:       func() Message { return new(Tmknod) },
	TypeRmknod:       func() Message { return new(Rmknod) },
	TypeTrename:      func() Message { return new(Trename) },
	TypeRrename:      func() Message { return new(Rrename) },
	TypeTreadlink:    func() Message { return new(Treadlink) },
	TypeRreadlink:    func() Message { return new(Rreadlink) },
	TypeTgetattr:     func() Message { return new(Tgetattr) },
	TypeRgetattr:     func() Message { return new(Rgetattr) },
	TypeTsetattr:     func() Message { return new(Tsetattr) },
	TypeRsetattr:     func() Message { return new(Rsetattr) },
	TypeTxattrwalk:   func() Message { return new(Txattrwalk) },
	TypeRxattrwalk:   func() Message { return new(Rxattrwalk) },
	TypeTxattrcreate: func() Message { return new(Txattrcreate) },
	TypeRxattrcreate: func() Message { return new(Rxattrcreate) },
	TypeTreaddir:     func() Message { return new(Treaddir) },
	TypeRreaddir:     func() Message { return new(Rreaddir) },
	TypeTfsync:       func() Message { return new(Tfsync) },
	TypeRfsync:       func() Message { return new(Rfsync) },
	TypeTlock:        func() Message { return new(Tlock) },
	TypeRlock:        func() Message { return new(Rlock) },
	TypeTgetlock:     func() Message { return new(Tgetlock) },
	TypeRgetlock:     func() Message { return new(Rgetlock) },
	TypeTlink:        func() Message { return new(Tlink) },
	TypeRlink:        func() Message { return new(Rlink) },
	TypeTmkdir:       func() Message { return new(Tmkdir) },
	TypeRmkdir:       func() Message { return new(Rmkdir) },
	TypeTrenameat:    func() Message { return new(Trenameat) },
	TypeRrenameat:    func() Message { return new(Rrenameat) },
	TypeTunlinkat:    func() Message { return new(Tunlinkat) },
	TypeRunlinkat:    func() Message { return new(Runlinkat) },
	TypeTversion:     func() Message { return new(Tversion) },
	TypeRversion:     func() Message { return new(Rversion) },
	TypeTauth:        func() Message { return new(Tauth) },
	TypeRauth:        func() Message { return new(Rauth) },
	TypeTattach:      func() Message { return new(Tattach) },
	TypeRattach:      func() Message { return new(Rattach) },
	TypeTflush:       func() Message { return new(Tflush) },
	TypeRflush:       func() Message { return new(Rflush) },
	TypeTwalk:        func() Message { return new(Twalk) },
	TypeRwalk:        func() Message { return new(Rwalk) },
	TypeTread:        func() Message { return new(Tread) },
	TypeRread:        func() Message { return new(Rread) },
	TypeTwrite:       func() Message { return new(Twrite) },
	TypeRwrite:       func() Message { return new(Rwrite) },
	TypeTclunk:       func() Message { return new(Tclunk) },
	TypeRclunk:       func() Message { return new(Rclunk) },
	TypeTremove:      func() Message { return new(Tremove) },
	TypeRremove:      func() Message { return new(Rremove) },
}
