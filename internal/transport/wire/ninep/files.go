package ninep

// Tlopen opens the file or directory Fid.
type Tlopen struct {
	Fid   uint32
	Flags OpenFlags
}

// Rlopen is the reply to Tlopen. Its fields are those of Rlcreate.
type Rlopen struct {
	Qid    Qid
	IOUnit uint32
}

// Tread reads from an open file, or from the value of an extended attribute.
type Tread struct {
	Fid    uint32
	Offset uint64
	Count  uint32
}

// Rread returns the data, which is empty at the end of the file. Data aliases the message.
type Rread struct{ Data []byte }

// Twrite writes to an open file or an extended attribute. Data aliases the message.
type Twrite struct {
	Fid    uint32
	Offset uint64
	Data   []byte
}

// Rwrite returns the number of bytes written.
type Rwrite struct{ Count uint32 }

// Treaddir reads an open directory. Offset is 0 at first, and then the Offset of the last entry received.
type Treaddir struct {
	Fid    uint32
	Offset uint64
	Count  uint32
}

// Rreaddir returns encoded Dirents, or none at the end of the directory. Data aliases the message.
type Rreaddir struct{ Data []byte }

// Tfsync makes an open file or directory durable. If Data is 1, it acts like fdatasync(2).
type Tfsync struct {
	Fid  uint32
	Data uint32
}

// Rfsync answers a Tfsync.
type Rfsync struct{}

// Tclunk releases Fid, even if the reply is an error.
type Tclunk struct{ Fid uint32 }

// Rclunk answers a Tclunk.
type Rclunk struct{}

// Tlock acquires or releases a POSIX byte-range lock. A Length of 0 extends to the end of the file.
type Tlock struct {
	Fid      uint32
	Kind     LockType
	Flags    LockFlags
	Start    uint64
	Length   uint64
	ProcID   uint32
	ClientID string
}

// Rlock returns the outcome of a Tlock.
type Rlock struct{ Status LockStatus }

// Tgetlock tests for a conflicting lock, like F_GETLK.
type Tgetlock struct {
	Fid      uint32
	Kind     LockType
	Start    uint64
	Length   uint64
	ProcID   uint32
	ClientID string
}

// Rgetlock returns the conflicting lock. Kind is LockNone if there is none.
type Rgetlock struct {
	Kind     LockType
	Start    uint64
	Length   uint64
	ProcID   uint32
	ClientID string
}

// Type implements Message.
func (*Tlopen) Type() Type { return TypeTlopen }

// Type implements Message.
func (*Rlopen) Type() Type { return TypeRlopen }

// Type implements Message.
func (*Tread) Type() Type { return TypeTread }

// Type implements Message.
func (*Rread) Type() Type { return TypeRread }

// Type implements Message.
func (*Twrite) Type() Type { return TypeTwrite }

// Type implements Message.
func (*Rwrite) Type() Type { return TypeRwrite }

// Type implements Message.
func (*Treaddir) Type() Type { return TypeTreaddir }

// Type implements Message.
func (*Rreaddir) Type() Type { return TypeRreaddir }

// Type implements Message.
func (*Tfsync) Type() Type { return TypeTfsync }

// Type implements Message.
func (*Rfsync) Type() Type { return TypeRfsync }

// Type implements Message.
func (*Tclunk) Type() Type { return TypeTclunk }

// Type implements Message.
func (*Rclunk) Type() Type { return TypeRclunk }

// Type implements Message.
func (*Tlock) Type() Type { return TypeTlock }

// Type implements Message.
func (*Rlock) Type() Type { return TypeRlock }

// Type implements Message.
func (*Tgetlock) Type() Type { return TypeTgetlock }

// Type implements Message.
func (*Rgetlock) Type() Type { return TypeRgetlock }

func (m *Tlopen) fields(c *coder) {
	u32(c, &m.Fid)
	u32(c, &m.Flags)
}

func (m *Rlopen) fields(c *coder) {
	m.Qid.fields(c)
	u32(c, &m.IOUnit)
}

func (m *Tread) fields(c *coder) {
	u32(c, &m.Fid)
	u64(c, &m.Offset)
	u32(c, &m.Count)
}

func (m *Rread) fields(c *coder) { c.data(&m.Data) }

func (m *Twrite) fields(c *coder) {
	u32(c, &m.Fid)
	u64(c, &m.Offset)
	c.data(&m.Data)
}

func (m *Rwrite) fields(c *coder) { u32(c, &m.Count) }

func (m *Treaddir) fields(c *coder) {
	u32(c, &m.Fid)
	u64(c, &m.Offset)
	u32(c, &m.Count)
}

func (m *Rreaddir) fields(c *coder) { c.data(&m.Data) }

func (m *Tfsync) fields(c *coder) { u32(c, &m.Fid, &m.Data) }

func (*Rfsync) fields(*coder) {}

func (m *Tclunk) fields(c *coder) { u32(c, &m.Fid) }

func (*Rclunk) fields(*coder) {}

func (m *Tlock) fields(c *coder) {
	u32(c, &m.Fid)
	c.u8((*uint8)(&m.Kind))
	u32(c, &m.Flags)
	u64(c, &m.Start, &m.Length)
	u32(c, &m.ProcID)
	c.str(&m.ClientID)
}

func (m *Rlock) fields(c *coder) { c.u8((*uint8)(&m.Status)) }

func (m *Tgetlock) fields(c *coder) {
	u32(c, &m.Fid)
	c.u8((*uint8)(&m.Kind))
	u64(c, &m.Start, &m.Length)
	u32(c, &m.ProcID)
	c.str(&m.ClientID)
}

func (m *Rgetlock) fields(c *coder) {
	c.u8((*uint8)(&m.Kind))
	u64(c, &m.Start, &m.Length)
	u32(c, &m.ProcID)
	c.str(&m.ClientID)
}
