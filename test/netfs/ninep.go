package netfs

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"path"
	"syscall"

	"github.com/strakefs/strake/internal/transport/wire/ninep"
)

// NineP is a Client of 9P2000.L, with one session for each operation.
type NineP struct{ Export }

const ninepTransfer = 512 << 10

// ninepSession has one request under way at a time. After an error it sends nothing more.
type ninepSession struct {
	export  Export
	conn    net.Conn
	lastFid uint32 // fid 0 is the root
	err     error
}

func (d NineP) session() *ninepSession {
	s := &ninepSession{export: d.Export}
	s.conn, s.err = d.Dial(context.Background())
	s.call(&ninep.Tversion{Msize: 2 * ninepTransfer, Version: ninep.Version}, &ninep.Rversion{})
	s.call(&ninep.Tattach{Afid: ninep.NoFid, NUname: d.UID, Aname: d.Prefix + d.Root}, &ninep.Rattach{})
	return s
}

// Close gives up all fids, so that their files are closed when it returns, and returns the first error.
func (s *ninepSession) Close() error {
	if s.conn == nil {
		return s.err
	}
	first := s.err
	for fid := range s.lastFid {
		s.err = nil
		s.call(&ninep.Tclunk{Fid: fid + 1}, &ninep.Rclunk{})
		if first == nil {
			first = s.err
		}
	}
	return errors.Join(first, s.conn.Close())
}

func (s *ninepSession) call(request, reply ninep.Message) {
	if s.err == nil {
		s.err = s.roundTrip(request, reply)
	}
}

func (s *ninepSession) roundTrip(request, reply ninep.Message) error {
	if _, err := s.conn.Write(ninep.Append(nil, 1, request)); err != nil {
		return err
	}
	b := make([]byte, ninep.HeaderSize)
	if _, err := io.ReadFull(s.conn, b); err != nil {
		return err
	}
	h, err := ninep.ParseHeader(b)
	if err != nil {
		return err
	}
	b = make([]byte, h.Size-ninep.HeaderSize)
	if _, err := io.ReadFull(s.conn, b); err != nil {
		return err
	}
	if h.Type != ninep.TypeRlerror {
		return ninep.Parse(b, reply)
	}
	var failure ninep.Rlerror
	if err := ninep.Parse(b, &failure); err != nil {
		return err
	}
	return fmt.Errorf("%T: %w", request, syscall.Errno(failure.Errno))
}

func (s *ninepSession) walk(p string) (fid uint32) {
	s.lastFid++
	names := s.export.names(p)
	var reply ninep.Rwalk
	if s.call(&ninep.Twalk{NewFid: s.lastFid, Names: names}, &reply); s.err == nil && len(reply.Qids) < len(names) {
		s.err = syscall.ENOENT
	}
	return s.lastFid
}

func (s *ninepSession) open(p string, flags ninep.OpenFlags) File {
	fid := s.walk(p)
	s.call(&ninep.Tlopen{Fid: fid, Flags: flags}, &ninep.Rlopen{})
	return File{s, fid}
}

// File is an open fid. Closing it ends its session.
type File struct {
	*ninepSession
	fid uint32
}

// Pread is short at the end of the file.
func (f File) Pread(off, n int) (data []byte, err error) {
	for len(data) < n {
		var reply ninep.Rread
		f.call(&ninep.Tread{Fid: f.fid, Offset: uint64(off + len(data)), Count: uint32(min(n-len(data), ninepTransfer))}, &reply)
		if len(reply.Data) == 0 {
			break
		}
		data = append(data, reply.Data...)
	}
	return data, f.err
}

// Pwrite writes all of data.
func (f File) Pwrite(off int, data []byte) error {
	for done := 0; f.err == nil && done < len(data); {
		var reply ninep.Rwrite
		f.call(&ninep.Twrite{Fid: f.fid, Offset: uint64(off + done), Data: data[done:min(done+ninepTransfer, len(data))]}, &reply)
		done += int(reply.Count)
	}
	return f.err
}

// finish writes, syncs if asked to, and closes.
func (f File) finish(off int, data []byte, sync bool) error {
	if f.Pwrite(off, data) == nil && sync {
		f.call(&ninep.Tfsync{Fid: f.fid}, &ninep.Rfsync{})
	}
	return f.Close()
}

func (f File) lock(kind ninep.LockType) (bool, error) {
	var reply ninep.Rlock
	f.call(&ninep.Tlock{Fid: f.fid, Kind: kind, ProcID: 1, ClientID: "netfs"}, &reply)
	return reply.Status == ninep.LockSuccess, f.err
}

// TryLock takes a write lock of the whole file, unless another client has it.
func (f File) TryLock() (bool, error) { return f.lock(ninep.LockWrite) }

// Unlock releases that lock.
func (f File) Unlock() error {
	_, err := f.lock(ninep.LockNone)
	return err
}

// Size is in bytes.
func (f File) Size() (int, error) {
	var reply ninep.Rgetattr
	f.call(&ninep.Tgetattr{Fid: f.fid, Mask: ninep.AttrBasic}, &reply)
	return int(reply.Size), f.err
}

// Open opens a file for reading and writing.
func (d NineP) Open(p string) (File, error) {
	f := d.session().open(p, ninep.OpenReadWrite)
	if f.err != nil {
		return File{}, f.Close()
	}
	return f, nil
}

// Read returns the content of a file.
func (d NineP) Read(p string) ([]byte, error) {
	f := d.session().open(p, ninep.OpenReadOnly)
	data, _ := f.Pread(0, 1<<30) // Close returns the error
	return data, f.Close()
}

// ReadDir lists a directory that fits one reply.
func (d NineP) ReadDir(dir string) (list []Entry, err error) {
	f := d.session().open(dir, ninep.OpenDirectory)
	var reply ninep.Rreaddir
	f.call(&ninep.Treaddir{Fid: f.fid, Count: ninepTransfer}, &reply)
	entries, err := ninep.ParseDirents(reply.Data)
	for _, e := range entries {
		list = append(list, Entry{e.Name, e.Qid.Type == ninep.QidDir})
	}
	return list, errors.Join(err, f.Close())
}

// Create opens a file with O_CREAT and O_TRUNC, writes it, and with sync makes it durable.
func (d NineP) Create(p string, data []byte, sync bool) error {
	if f := d.session().open(p, ninep.OpenWriteOnly|ninep.OpenTrunc); !errors.Is(f.err, fs.ErrNotExist) {
		return f.finish(0, data, sync)
	} else if err := f.Close(); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	s := d.session()
	fid := s.walk(path.Dir(p))
	s.call(&ninep.Tlcreate{Fid: fid, Name: path.Base(p), Flags: ninep.OpenWriteOnly | ninep.OpenCreate, Mode: 0o644, Gid: d.UID}, &ninep.Rlcreate{})
	return File{s, fid}.finish(0, data, sync)
}

// Patch writes into an existing file, and with sync makes that durable.
func (d NineP) Patch(p string, off int, data []byte, sync bool) error {
	return d.session().open(p, ninep.OpenWriteOnly).finish(off, data, sync)
}

// Truncate sets the size of a file.
func (d NineP) Truncate(p string, size int) error {
	s := d.session()
	s.call(&ninep.Tsetattr{Fid: s.walk(p), Mask: ninep.SetSize, Size: uint64(size)}, &ninep.Rsetattr{})
	return s.Close()
}

// Remove unlinks a file.
func (d NineP) Remove(p string) error {
	s := d.session()
	s.call(&ninep.Tunlinkat{Fid: s.walk(path.Dir(p)), Name: path.Base(p)}, &ninep.Runlinkat{})
	return s.Close()
}

// Rename is rename(2).
func (d NineP) Rename(from, to string) error {
	s := d.session()
	s.call(&ninep.Trenameat{OldDir: s.walk(path.Dir(from)), OldName: path.Base(from), NewDir: s.walk(path.Dir(to)), NewName: path.Base(to)}, &ninep.Rrenameat{})
	return s.Close()
}

// Link makes a hard link.
func (d NineP) Link(from, to string) error {
	s := d.session()
	s.call(&ninep.Tlink{Dir: s.walk(path.Dir(to)), Fid: s.walk(from), Name: path.Base(to)}, &ninep.Rlink{})
	return s.Close()
}

// Mkdir makes a directory.
func (d NineP) Mkdir(p string) error {
	s := d.session()
	s.call(&ninep.Tmkdir{Fid: s.walk(path.Dir(p)), Name: path.Base(p), Mode: 0o755, Gid: d.UID}, &ninep.Rmkdir{})
	return s.Close()
}
