package ninep

// Rlerror is the reply to any request that failed.
type Rlerror struct{ Errno Errno }

// Tversion starts a session and discards all earlier state. Msize is the maximum message size in bytes.
type Tversion struct {
	Msize   uint32
	Version string
}

// Rversion returns the negotiated message size and version.
type Rversion struct {
	Msize   uint32
	Version string
}

// Tauth requests an authentication file, Afid, through which the client proves its identity.
type Tauth struct {
	Afid   uint32
	Uname  string
	Aname  string
	NUname uint32
}

// Rauth identifies the authentication file.
type Rauth struct{ Qid Qid }

// Tattach binds Fid to the root of the tree Aname, on behalf of a user.
type Tattach struct {
	Fid    uint32
	Afid   uint32 // the fid of a completed Tauth, or NoFid
	Uname  string
	Aname  string
	NUname uint32 // numeric user ID, or NoUid to use Uname
}

// Rattach identifies the root of the attached tree.
type Rattach struct{ Qid Qid }

// Tflush cancels the request OldTag. Any reply to that request must precede the Rflush.
type Tflush struct{ OldTag uint16 }

// Rflush answers a Tflush.
type Rflush struct{}

// Type implements Message.
func (*Rlerror) Type() Type { return TypeRlerror }

// Type implements Message.
func (*Tversion) Type() Type { return TypeTversion }

// Type implements Message.
func (*Rversion) Type() Type { return TypeRversion }

// Type implements Message.
func (*Tauth) Type() Type { return TypeTauth }

// Type implements Message.
func (*Rauth) Type() Type { return TypeRauth }

// Type implements Message.
func (*Tattach) Type() Type { return TypeTattach }

// Type implements Message.
func (*Rattach) Type() Type { return TypeRattach }

// Type implements Message.
func (*Tflush) Type() Type { return TypeTflush }

// Type implements Message.
func (*Rflush) Type() Type { return TypeRflush }

func (m *Rlerror) fields(c *coder) { u32(c, &m.Errno) }

func (m *Tversion) fields(c *coder) {
	u32(c, &m.Msize)
	c.str(&m.Version)
}

func (m *Rversion) fields(c *coder) { (*Tversion)(m).fields(c) }

func (m *Tauth) fields(c *coder) {
	u32(c, &m.Afid)
	c.str(&m.Uname)
	c.str(&m.Aname)
	u32(c, &m.NUname)
}

func (m *Rauth) fields(c *coder) { m.Qid.fields(c) }

func (m *Tattach) fields(c *coder) {
	u32(c, &m.Fid, &m.Afid)
	c.str(&m.Uname)
	c.str(&m.Aname)
	u32(c, &m.NUname)
}

func (m *Rattach) fields(c *coder) { m.Qid.fields(c) }

func (m *Tflush) fields(c *coder) { c.u16(&m.OldTag) }

func (*Rflush) fields(*coder) {}
