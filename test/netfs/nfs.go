package netfs

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path"
	"syscall"

	"github.com/strakefs/strake/internal/transport/oncrpc"
	"github.com/strakefs/strake/internal/transport/wire/nfs3"
	"github.com/strakefs/strake/internal/transport/wire/nlm"
	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
	"github.com/strakefs/strake/internal/transport/wire/xdr"
)

// NFS is a Client of NFSv3, with one connection for each call.
type NFS struct{ Export }

// ErrJukebox is NFS3ERR_JUKEBOX, after which a kernel's client repeats the call. NFS leaves that to its caller.
var ErrJukebox = errors.New("try again later")

const nfsTransfer = 512 << 10

func (d NFS) rpc(program, version, procedure uint32, args []byte) (xdr.Decoder, error) {
	from := oncrpc.Caller{Dial: func(ctx context.Context, _ string) (net.Conn, error) { return d.Dial(ctx) }}
	c := rpcmsg.Call{Program: program, Version: version, Procedure: procedure, Flavor: rpcmsg.AuthSys, Cred: (&rpcmsg.Sys{Uid: d.UID, Gid: d.UID}).Append(nil)}
	return from.Call(context.Background(), "tcp", "server", c, args)
}

// call returns the results that follow the status.
func (d NFS) call(program, procedure uint32, args []byte) (*xdr.Decoder, error) {
	results, err := d.rpc(program, 3, procedure, args)
	if err != nil {
		return nil, err
	}
	status := nfs3.Status(results.Uint32())
	if status == nfs3.OK {
		return &results, nil
	}
	errnos := map[nfs3.Status]error{
		nfs3.NoEnt: syscall.ENOENT, nfs3.Perm: syscall.EPERM, nfs3.Acces: syscall.EACCES, nfs3.DQuot: syscall.EDQUOT, nfs3.ROFS: syscall.EROFS,
		nfs3.Jukebox: ErrJukebox,
	}
	return nil, errors.Join(fmt.Errorf("NFS procedure %d: status %d", procedure, status), errnos[status])
}

func (d NFS) do(procedure uint32, args []byte) error {
	_, err := d.call(nfs3.Program, procedure, args)
	return err
}

func (d NFS) lookup(p string) ([]byte, error) {
	results, err := d.call(nfs3.MountProgram, nfs3.ProcMnt, xdr.AppendOpaque(nil, d.Prefix+d.Root))
	for _, name := range d.names(p) {
		if err == nil {
			results, err = d.call(nfs3.Program, nfs3.ProcLookup, nfs3.Name{Dir: nfs3.ReadHandle(results), Name: name}.Append(nil))
		}
	}
	if err != nil {
		return nil, err
	}
	return nfs3.ReadHandle(results), nil
}

func (d NFS) name(p string) (nfs3.Name, error) {
	dir, err := d.lookup(path.Dir(p))
	return nfs3.Name{Dir: dir, Name: path.Base(p)}, err
}

// Read returns the content of a file.
func (d NFS) Read(p string) (data []byte, err error) {
	fh, err := d.lookup(p)
	for eof := false; err == nil && !eof; {
		args := nfs3.ReadArgs{Handle: fh, Offset: uint64(len(data)), Count: nfsTransfer}
		var results *xdr.Decoder
		if results, err = d.call(nfs3.Program, nfs3.ProcRead, args.Append(nil)); err == nil {
			nfs3.ReadPost(results)
			results.Uint32() // the count
			eof = results.Bool()
			data = append(data, results.Opaque(nfsTransfer)...)
			err = results.End()
		}
	}
	return data, err
}

// ReadDir lists a directory that fits one reply.
func (d NFS) ReadDir(dir string) (list []Entry, err error) {
	fh, err := d.lookup(dir)
	if err != nil {
		return nil, err
	}
	args := nfs3.ReaddirArgs{Dir: fh, DirCount: nfsTransfer, MaxCount: nfsTransfer}
	results, err := d.call(nfs3.Program, nfs3.ProcReaddirplus, args.Append(nil, true))
	if err != nil {
		return nil, err
	}
	nfs3.ReadPost(results)
	results.Fixed(nfs3.VerfSize)
	for results.Bool() {
		_, name, _ := results.Uint64(), results.String(nfs3.MaxName), results.Uint64()
		attr := nfs3.ReadPost(results)
		if results.Bool() {
			nfs3.ReadHandle(results)
		}
		list = append(list, Entry{name, attr != nil && attr.Type == nfs3.Directory})
	}
	results.Bool() // the end: directories are small
	return list, results.End()
}

// Create opens a file with O_CREAT and O_TRUNC, writes it, and with sync makes it durable.
func (d NFS) Create(p string, data []byte, sync bool) error {
	name, err := d.name(p)
	if err != nil {
		return err
	}
	args := nfs3.CreateArgs{Name: name, Mode: nfs3.Unchecked, Set: nfs3.SetAttr{Mode: new(uint32(0o644)), Size: new(uint64(0))}}
	if err := d.do(nfs3.ProcCreate, args.Append(nil)); err != nil {
		return err
	}
	return d.Patch(p, 0, data, sync)
}

// Patch writes into an existing file, and with sync makes that durable.
func (d NFS) Patch(p string, off int, data []byte, sync bool) error {
	fh, err := d.lookup(p)
	for done := 0; err == nil && done < len(data); done += nfsTransfer {
		args := nfs3.WriteArgs{Handle: fh, Offset: uint64(off + done), Stable: nfs3.Unstable, Data: data[done:min(done+nfsTransfer, len(data))]}
		err = d.do(nfs3.ProcWrite, args.Append(nil))
	}
	if err != nil || !sync {
		return err
	}
	return d.do(nfs3.ProcCommit, (&nfs3.ReadArgs{Handle: fh}).Append(nil))
}

// Truncate sets the size of a file.
func (d NFS) Truncate(p string, size int) error {
	fh, err := d.lookup(p)
	if err != nil {
		return err
	}
	return d.do(nfs3.ProcSetattr, (&nfs3.SetattrArgs{Handle: fh, Set: nfs3.SetAttr{Size: new(uint64(size))}}).Append(nil))
}

// Remove unlinks a file.
func (d NFS) Remove(p string) error {
	name, err := d.name(p)
	if err != nil {
		return err
	}
	return d.do(nfs3.ProcRemove, name.Append(nil))
}

// Rename is rename(2).
func (d NFS) Rename(from, to string) error {
	source, err1 := d.name(from)
	target, err2 := d.name(to)
	if err := errors.Join(err1, err2); err != nil {
		return err
	}
	return d.do(nfs3.ProcRename, (&nfs3.RenameArgs{From: source, To: target}).Append(nil))
}

// Link makes a hard link.
func (d NFS) Link(from, to string) error {
	fh, err1 := d.lookup(from)
	target, err2 := d.name(to)
	if err := errors.Join(err1, err2); err != nil {
		return err
	}
	return d.do(nfs3.ProcLink, (&nfs3.LinkArgs{Handle: fh, To: target}).Append(nil))
}

// Locked asks the lock manager, at the port of NFS, whether anybody has locked a part of a file.
func (d NFS) Locked(p string) (bool, error) {
	fh, err := d.lookup(p)
	if err != nil {
		return false, err
	}
	args := nlm.TestArgs{Exclusive: true, Lock: nlm.Lock{Caller: "netfs", Handle: fh}}
	results, err := d.rpc(nlm.Program, nlm.Version4, nlm.ProcTest, args.Append(nil, nlm.Version4))
	if err != nil {
		return false, err
	}
	stat := nlm.ReadTestRes(&results, nlm.Version4).Stat
	if stat != nlm.Granted && stat != nlm.Denied {
		return false, fmt.Errorf("NLM test: status %d", stat)
	}
	return stat == nlm.Denied, results.End()
}

// LockByte locks the first byte of a file at the lock manager, without monitoring.
func (d NFS) LockByte(p string) (unlock func() error, err error) {
	fh, err := d.lookup(p)
	if err != nil {
		return nil, err
	}
	call := func(proc uint32, args []byte) error {
		results, err := d.rpc(nlm.Program, nlm.Version4, proc, args)
		if err != nil {
			return err
		}
		if stat := nlm.ReadRes(&results).Stat; stat != nlm.Granted {
			return fmt.Errorf("NLM call %d: status %d", proc, stat)
		}
		return results.End()
	}
	l := nlm.Lock{Caller: "netfs", Handle: fh, Svid: 1, Length: 1}
	unlock = func() error { return call(nlm.ProcUnlock, (&nlm.UnlockArgs{Lock: l}).Append(nil, nlm.Version4)) }
	return unlock, call(nlm.ProcNMLock, (&nlm.LockArgs{Exclusive: true, Lock: l}).Append(nil, nlm.Version4))
}

// Mkdir makes a directory.
func (d NFS) Mkdir(p string) error {
	name, err := d.name(p)
	if err != nil {
		return err
	}
	return d.do(nfs3.ProcMkdir, (&nfs3.MkdirArgs{Name: name, Set: nfs3.SetAttr{Mode: new(uint32(0o755))}}).Append(nil))
}
