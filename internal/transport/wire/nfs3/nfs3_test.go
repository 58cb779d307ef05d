package nfs3

import (
	"bytes"
	"errors"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/strakefs/strake/internal/transport/wire/xdr"
)

// message is a type of message: read reads one and returns it as it is written again.
type message struct {
	name   string
	read   func(d *xdr.Decoder) (any, []byte)
	sample []byte
}

func at[T any](v T) *T { return &v }

func messages() []message {
	name := Name{Dir: []byte("dir"), Name: "name"}
	set := SetAttr{Mode: at(uint32(0o644)), Gid: at(uint32(7)), Size: at(uint64(8)), Atime: SetTime{Now: true}, Mtime: SetTime{To: &Time{5, 6}}}
	attr := Attr{Type: Regular, Mode: 0o644, Nlink: 1, Size: 1 << 40, Major: 8, Minor: 1, FSID: 3, FileID: 4, Mtime: Time{1, 2}}
	before := WccAttr{Size: 9, Mtime: Time{3, 4}}
	return []message{
		{"handle", func(d *xdr.Decoder) (any, []byte) {
			h := ReadHandle(d)
			return h, xdr.AppendOpaque(nil, h)
		}, xdr.AppendOpaque(nil, "handle")},
		{"name", func(d *xdr.Decoder) (any, []byte) {
			a := ReadName(d)
			return a, a.Append(nil)
		}, name.Append(nil)},
		{"SETATTR", func(d *xdr.Decoder) (any, []byte) {
			a := ReadSetattr(d)
			return a, a.Append(nil)
		}, (&SetattrArgs{Handle: []byte("file"), Set: set, Guard: &Time{1, 2}}).Append(nil)},
		{"ACCESS", func(d *xdr.Decoder) (any, []byte) {
			a := ReadAccess(d)
			return a, a.Append(nil)
		}, (&AccessArgs{Handle: []byte("file"), Want: AccessRead}).Append(nil)},
		{"READ", func(d *xdr.Decoder) (any, []byte) {
			a := ReadRead(d)
			return a, a.Append(nil)
		}, (&ReadArgs{Handle: []byte("file"), Offset: 1, Count: 2}).Append(nil)},
		{"WRITE", func(d *xdr.Decoder) (any, []byte) {
			a := ReadWrite(d)
			return a, a.Append(nil)
		}, (&WriteArgs{Handle: []byte("file"), Offset: 1, Stable: FileSync, Data: []byte("12345")}).Append(nil)},
		{"CREATE", func(d *xdr.Decoder) (any, []byte) {
			a := ReadCreate(d)
			return a, a.Append(nil)
		}, (&CreateArgs{Name: name, Mode: Guarded, Set: set}).Append(nil)},
		{"exclusive CREATE", func(d *xdr.Decoder) (any, []byte) {
			a := ReadCreate(d)
			return a, a.Append(nil)
		}, (&CreateArgs{Name: name, Mode: Exclusive, Verf: Verf{1, 2}}).Append(nil)},
		{"MKDIR", func(d *xdr.Decoder) (any, []byte) {
			a := ReadMkdir(d)
			return a, a.Append(nil)
		}, (&MkdirArgs{Name: name, Set: set}).Append(nil)},
		{"SYMLINK", func(d *xdr.Decoder) (any, []byte) {
			a := ReadSymlink(d)
			return a, a.Append(nil)
		}, (&SymlinkArgs{Name: name, Set: set, Target: "target"}).Append(nil)},
		{"MKNOD", func(d *xdr.Decoder) (any, []byte) {
			a := ReadMknod(d)
			return a, a.Append(nil)
		}, (&MknodArgs{Name: name, Type: CharDevice, Set: set, Major: 1, Minor: 3}).Append(nil)},
		{"RENAME", func(d *xdr.Decoder) (any, []byte) {
			a := ReadRename(d)
			return a, a.Append(nil)
		}, (&RenameArgs{From: name, To: name}).Append(nil)},
		{"LINK", func(d *xdr.Decoder) (any, []byte) {
			a := ReadLink(d)
			return a, a.Append(nil)
		}, (&LinkArgs{Handle: []byte("file"), To: name}).Append(nil)},
		{"READDIR", func(d *xdr.Decoder) (any, []byte) {
			a := ReadReaddir(d, false)
			return a, a.Append(nil, false)
		}, (&ReaddirArgs{Dir: []byte("dir"), Cookie: 1, Verf: Verf{2}, MaxCount: 3}).Append(nil, false)},
		{"READDIRPLUS", func(d *xdr.Decoder) (any, []byte) {
			a := ReadReaddir(d, true)
			return a, a.Append(nil, true)
		}, (&ReaddirArgs{Dir: []byte("dir"), Cookie: 1, Verf: Verf{2}, DirCount: 4, MaxCount: 3}).Append(nil, true)},
		{"attributes", func(d *xdr.Decoder) (any, []byte) {
			a := ReadPost(d)
			return a, AppendPost(nil, a)
		}, AppendPost(nil, &attr)},
		{"attributes before and after", func(d *xdr.Decoder) (any, []byte) {
			b, a := ReadWcc(d)
			return []any{b, a}, AppendWcc(nil, b, a)
		}, AppendWcc(nil, &before, &attr)},
		{"mounts", func(d *xdr.Decoder) (any, []byte) {
			a := ReadMounts(d)
			return a, AppendMounts(nil, a)
		}, AppendMounts(nil, []Mount{{"host", "/dir"}, {"other", "/"}})},
		{"exports", func(d *xdr.Decoder) (any, []byte) {
			a := ReadExports(d)
			return a, AppendExports(nil, a)
		}, AppendExports(nil, []Export{{"/", []string{"a", "b"}}, {"/all", nil}})},
	}
}

func TestMessages(t *testing.T) {
	for _, m := range messages() {
		d := xdr.NewDecoder(m.sample)
		if got, again := m.read(&d); d.End() != nil || !bytes.Equal(again, m.sample) {
			t.Errorf("%s: %v, read as %+v", m.name, d.Err(), got)
		}
		for n := range m.sample { // a message that was cut is none
			d := xdr.NewDecoder(m.sample[:n])
			if m.read(&d); !errors.Is(d.End(), xdr.ErrFormat) {
				t.Errorf("%s: %d of %d bytes are taken for a message", m.name, n, len(m.sample))
			}
		}
	}
}

// TestWriteCount: a WRITE writes as much as its count says, and no more than there is.
func TestWriteCount(t *testing.T) {
	a := WriteArgs{Handle: []byte("file"), Data: []byte("12345")}
	for count, want := range []string{"", "1", "12", "123", "1234", "12345", "12345"} {
		b := a.Append(nil)
		b[4+4+8+3] = byte(count)
		d := xdr.NewDecoder(b)
		if got := ReadWrite(&d); d.End() != nil || string(got.Data) != want {
			t.Errorf("count %d: %q, %v", count, got.Data, d.Err())
		}
	}
}

func TestTimes(t *testing.T) {
	for _, c := range []struct {
		t    time.Time
		want Time
	}{
		{time.Unix(0, 0), Time{}},
		{time.Unix(-1, 5), Time{}},
		{time.Unix(1<<31, 7), Time{1 << 31, 7}},
		{time.Unix(1<<32, 0), Time{1<<32 - 1, 999_999_999}},
	} {
		if got := TimeOf(c.t); got != c.want {
			t.Errorf("%v is %v, want %v", c.t, got, c.want)
		}
	}
}

// FuzzMessages reads anything as each message. What can be read is the same after it was
// written and read again.
func FuzzMessages(f *testing.F) {
	all := messages()
	for i, m := range all {
		f.Add(byte(i), m.sample)
	}
	f.Fuzz(func(t *testing.T, which byte, b []byte) {
		m := all[int(which)%len(all)]
		d := xdr.NewDecoder(b)
		got, written := m.read(&d)
		if err := d.End(); err != nil {
			if !errors.Is(err, xdr.ErrFormat) {
				t.Fatal(err)
			}
			return
		}
		d = xdr.NewDecoder(written)
		if again, _ := m.read(&d); d.End() != nil || !cmp.Equal(got, again) {
			t.Errorf("%s: %+v became %+v, %v", m.name, got, again, d.Err())
		}
	})
}
