package ninep

// Twalk resolves Names starting at Fid, and binds the result to NewFid, which may equal Fid.
type Twalk struct {
	Fid    uint32
	NewFid uint32
	Names  []string
}

// Rwalk returns a Qid for each name that was resolved. If there are fewer Qids than names, NewFid is
// unaffected.
type Rwalk struct{ Qids []Qid }

// Tlcreate creates a regular file in the directory Fid and opens it as Fid.
type Tlcreate struct {
	Fid   uint32
	Name  string
	Flags OpenFlags
	Mode  uint32
	Gid   uint32
}

// Rlcreate identifies the new file. IOUnit is the largest read or write, in bytes, that is done without
// splitting it. If it is 0, only the message size limits I/O.
type Rlcreate struct {
	Qid    Qid
	IOUnit uint32
}

// Tsymlink creates a symlink in the directory Fid.
type Tsymlink struct {
	Fid    uint32
	Name   string
	Target string
	Gid    uint32
}

// Rsymlink identifies the new symlink.
type Rsymlink struct{ Qid Qid }

// Tmknod creates a file of any type in the directory Fid.
type Tmknod struct {
	Fid   uint32
	Name  string
	Mode  uint32
	Major uint32
	Minor uint32
	Gid   uint32
}

// Rmknod identifies the new file.
type Rmknod struct{ Qid Qid }

// Tmkdir creates a directory in the directory Fid.
type Tmkdir struct {
	Fid  uint32
	Name string
	Mode uint32
	Gid  uint32
}

// Rmkdir identifies the new directory.
type Rmkdir struct{ Qid Qid }

// Tlink gives the file Fid another name, in the directory Dir.
type Tlink struct {
	Dir  uint32
	Fid  uint32
	Name string
}

// Rlink answers a Tlink.
type Rlink struct{}

// Trename moves the file Fid into the directory Dir.
type Trename struct {
	Fid  uint32
	Dir  uint32
	Name string
}

// Rrename answers a Trename.
type Rrename struct{}

// Trenameat moves a name from a directory to another.
type Trenameat struct {
	OldDir  uint32
	OldName string
	NewDir  uint32
	NewName string
}

// Rrenameat answers a Trenameat.
type Rrenameat struct{}

// Tunlinkat removes Name from the directory Fid.
type Tunlinkat struct {
	Fid   uint32
	Name  string
	Flags uint32
}

// Runlinkat answers a Tunlinkat.
type Runlinkat struct{}

// Tremove removes the file Fid. It releases Fid even if the removal fails.
type Tremove struct{ Fid uint32 }

// Rremove answers a Tremove.
type Rremove struct{}

// Treadlink asks for the target of a symlink.
type Treadlink struct{ Fid uint32 }

// Rreadlink has the target.
type Rreadlink struct{ Target string }

// Type implements Message.
func (*Twalk) Type() Type { return TypeTwalk }

// Type implements Message.
func (*Rwalk) Type() Type { return TypeRwalk }

// Type implements Message.
func (*Tlcreate) Type() Type { return TypeTlcreate }

// Type implements Message.
func (*Rlcreate) Type() Type { return TypeRlcreate }

// Type implements Message.
func (*Tsymlink) Type() Type { return TypeTsymlink }

// Type implements Message.
func (*Rsymlink) Type() Type { return TypeRsymlink }

// Type implements Message.
func (*Tmknod) Type() Type { return TypeTmknod }

// Type implements Message.
func (*Rmknod) Type() Type { return TypeRmknod }

// Type implements Message.
func (*Tmkdir) Type() Type { return TypeTmkdir }

// Type implements Message.
func (*Rmkdir) Type() Type { return TypeRmkdir }

// Type implements Message.
func (*Tlink) Type() Type { return TypeTlink }

// Type implements Message.
func (*Rlink) Type() Type { return TypeRlink }

// Type implements Message.
func (*Trename) Type() Type { return TypeTrename }

// Type implements Message.
func (*Rrename) Type() Type { return TypeRrename }

// Type implements Message.
func (*Trenameat) Type() Type { return TypeTrenameat }

// Type implements Message.
func (*Rrenameat) Type() Type { return TypeRrenameat }

// Type implements Message.
func (*Tunlinkat) Type() Type { return TypeTunlinkat }

// Type implements Message.
func (*Runlinkat) Type() Type { return TypeRunlinkat }

// Type implements Message.
func (*Tremove) Type() Type { return TypeTremove }

// Type implements Message.
func (*Rremove) Type() Type { return TypeRremove }

// Type implements Message.
func (*Treadlink) Type() Type { return TypeTreadlink }

// Type implements Message.
func (*Rreadlink) Type() Type { return TypeRreadlink }

func (m *Tlcreate) fields(c *coder) {
	u32(c, &m.Fid)
	c.str(&m.Name)
	u32(c, &m.Flags)
	u32(c, &m.Mode, &m.Gid)
}

func (m *Rlcreate) fields(c *coder) {
	m.Qid.fields(c)
	u32(c, &m.IOUnit)
}

func (m *Tsymlink) fields(c *coder) {
	u32(c, &m.Fid)
	c.str(&m.Name)
	c.str(&m.Target)
	u32(c, &m.Gid)
}

func (m *Rsymlink) fields(c *coder) { m.Qid.fields(c) }

func (m *Tmknod) fields(c *coder) {
	u32(c, &m.Fid)
	c.str(&m.Name)
	u32(c, &m.Mode, &m.Major, &m.Minor, &m.Gid)
}

func (m *Rmknod) fields(c *coder) { m.Qid.fields(c) }

func (m *Tmkdir) fields(c *coder) {
	u32(c, &m.Fid)
	c.str(&m.Name)
	u32(c, &m.Mode, &m.Gid)
}

func (m *Rmkdir) fields(c *coder) { m.Qid.fields(c) }

func (m *Tlink) fields(c *coder) {
	u32(c, &m.Dir, &m.Fid)
	c.str(&m.Name)
}

func (*Rlink) fields(*coder) {}

func (m *Trename) fields(c *coder) {
	u32(c, &m.Fid, &m.Dir)
	c.str(&m.Name)
}

func (*Rrename) fields(*coder) {}

func (m *Trenameat) fields(c *coder) {
	u32(c, &m.OldDir)
	c.str(&m.OldName)
	u32(c, &m.NewDir)
	c.str(&m.NewName)
}

func (*Rrenameat) fields(*coder) {}

func (m *Tunlinkat) fields(c *coder) {
	u32(c, &m.Fid)
	c.str(&m.Name)
	u32(c, &m.Flags)
}

func (*Runlinkat) fields(*coder) {}

func (m *Tremove) fields(c *coder) { u32(c, &m.Fid) }

func (*Rremove) fields(*coder) {}

func (m *Treadlink) fields(c *coder) { u32(c, &m.Fid) }

func (m *Rreadlink) fields(c *coder) { c.str(&m.Target) }
func (m *Twalk) fields(c *coder) {
	u32(c, &m.Fid, &m.NewFid)
	n := uint16(len(m.Names))
	if c.u16(&n); n > MaxWalk {
		c.fail("a walk through %d names: %d is the most", n, MaxWalk)
		return
	}
	if !c.writes {
		m.Names = make([]string, n)
	}
	for i := range m.Names {
		c.str(&m.Names[i])
	}
}

func (m *Rwalk) fields(c *coder) {
	n := uint16(len(m.Qids))
	if c.u16(&n); n > MaxWalk {
		c.fail("a walk through %d files: %d is the most", n, MaxWalk)
		return
	}
	if !c.writes {
		m.Qids = make([]Qid, n)
	}
	for i := range m.Qids {
		m.Qids[i].fields(c)
	}
}
