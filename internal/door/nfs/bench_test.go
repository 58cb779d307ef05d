package nfs

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"testing"

	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/transport/wire/nfs3"
	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
	"github.com/strakefs/strake/internal/transport/wire/xdr"
	"github.com/strakefs/strake/test/stack"
)

// BenchmarkProcedures calls one procedure after the other by one connection.
func BenchmarkProcedures(b *testing.B) {
	d := &disk{TB: b, st: stack.Start(b, stack.Options{FS: osfs.OS{}, Dir: b.TempDir()})}
	d.up()
	f := d.file(d.root, "f", "")
	data := make([]byte, MaxTransfer)
	d.want("write", d.write(f, 0, data, nfs3.FileSync).Status, nfs3.OK)
	dir := d.dir(d.root, "d")
	for i := range 1000 {
		d.file(dir, fmt.Sprint("some-name-", i), "")
	}
	name := func(i int) nfs3.Name { return nfs3.Name{Dir: d.root, Name: fmt.Sprint("new", i)} }
	for _, c := range []struct {
		name  string
		bytes int64
		proc  uint32
		args  func(i int) []byte
	}{
		{"getattr", 0, nfs3.ProcGetattr, func(int) []byte { return xdr.AppendOpaque(nil, f) }},
		{"lookup", 0, nfs3.ProcLookup, func(int) []byte { return nfs3.Name{Dir: d.root, Name: "f"}.Append(nil) }},
		{"access", 0, nfs3.ProcAccess, func(int) []byte { return (&nfs3.AccessArgs{Handle: f, Want: 0x3f}).Append(nil) }},
		{"read 4KiB", 4096, nfs3.ProcRead, func(int) []byte { return (&nfs3.ReadArgs{Handle: f, Count: 4096}).Append(nil) }},
		{"read 1MiB", MaxTransfer, nfs3.ProcRead, func(int) []byte { return (&nfs3.ReadArgs{Handle: f, Count: MaxTransfer}).Append(nil) }},
		{"write 4KiB", 4096, nfs3.ProcWrite, func(int) []byte { return (&nfs3.WriteArgs{Handle: f, Data: data[:4096]}).Append(nil) }},
		{"write 1MiB", MaxTransfer, nfs3.ProcWrite, func(int) []byte { return (&nfs3.WriteArgs{Handle: f, Data: data}).Append(nil) }},
		{"readdirplus of 1000", 0, nfs3.ProcReaddirplus, func(int) []byte {
			return (&nfs3.ReaddirArgs{Dir: dir, DirCount: MaxTransfer, MaxCount: MaxTransfer}).Append(nil, true)
		}},
		{"create", 0, nfs3.ProcCreate, func(i int) []byte { return (&nfs3.CreateArgs{Name: name(i)}).Append(nil) }},
		{"remove", 0, nfs3.ProcRemove, func(i int) []byte { return name(i).Append(nil) }},
	} {
		b.Run(c.name, func(b *testing.B) {
			conn, err := net.Dial("tcp", d.addr)
			ok(b, err)
			defer conn.Close()
			in := bufio.NewReaderSize(conn, 64<<10)
			b.SetBytes(c.bytes)
			b.ReportAllocs()
			buf := make([]byte, 2*MaxTransfer)
			for i := 0; b.Loop(); i++ {
				call := rpcmsg.Call{
					XID: uint32(i), Program: nfs3.Program, Version: nfs3.Version, Procedure: c.proc, Flavor: rpcmsg.AuthSys,
					Cred: d.who.Append(nil),
				}
				msg := append(call.Append(buf[:rpcmsg.MarkSize]), c.args(i)...)
				rpcmsg.PutMark(msg, len(msg)-rpcmsg.MarkSize)
				_, err := conn.Write(msg)
				ok(b, err)
				n, _, err := rpcmsg.ReadMark(in)
				ok(b, err)
				_, err = io.CopyN(io.Discard, in, int64(n))
				ok(b, err)
			}
		})
	}
}
