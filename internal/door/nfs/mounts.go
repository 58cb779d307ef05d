package nfs

import (
	"context"
	"slices"
	"sync"

	"github.com/strakefs/strake/internal/door/export"
	"github.com/strakefs/strake/internal/door/nfs/fsal"
	"github.com/strakefs/strake/internal/transport/oncrpc"
	"github.com/strakefs/strake/internal/transport/wire/nfs3"
	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
	"github.com/strakefs/strake/internal/transport/wire/xdr"
)

// maxMounts limits the mount list, which is informational only.
const maxMounts = 1000

// mountList holds the mounts that clients have announced with MNT, oldest first. It is safe for concurrent
// use.
type mountList struct {
	mu   sync.Mutex
	list []nfs3.Mount // guarded by mu
}

func (ms *mountList) add(m nfs3.Mount) {
	ms.mu.Lock()
	defer ms.mu.Unlock()
	if slices.Contains(ms.list, m) {
		return
	}
	if len(ms.list) == maxMounts {
		ms.list = slices.Delete(ms.list, 0, 1)
	}
	ms.list = append(ms.list, m)
}

// remove deletes a host's mount of dir, or all its mounts if dir is empty.
func (ms *mountList) remove(host, dir string) {
	ms.mu.Lock()
	defer ms.mu.Unlock()
	ms.list = slices.DeleteFunc(ms.list, func(m nfs3.Mount) bool { return m.Host == host && (dir == "" || m.Dir == dir) })
}

func (ms *mountList) all() []nfs3.Mount {
	ms.mu.Lock()
	defer ms.mu.Unlock()
	return slices.Clone(ms.list)
}

// Mounts returns the NFSv3 mount list, which includes clients that disappeared without UMNT, followed by the
// exports that NFSv4 clients use.
func (d *Door) Mounts() []nfs3.Mount {
	list := d.mounts.all()
	if d.v4 == nil {
		return list
	}
	for _, m := range d.v4.Mounts() {
		if m := (nfs3.Mount{Host: m.Client, Dir: m.Path}); !slices.Contains(list, m) {
			list = append(list, m)
		}
	}
	return list
}

// serveMount dispatches a call of the MOUNT program.
func (d *Door) serveMount(ctx context.Context, r *oncrpc.Request) rpcmsg.AcceptStat {
	host := r.Client.Addr().String()
	switch r.Procedure {
	case nfs3.ProcMnt:
		path := r.Args.String(nfs3.MaxPath)
		if r.Args.End() != nil || r.Version != nfs3.MountVersion { // the filehandles of older versions are too short
			return rpcmsg.GarbageArgs
		}
		c, ok := d.layer.Begin(ctx, r)
		if !ok {
			return r.Refuse(rpcmsg.AuthBadCred)
		}
		filehandle, err := d.mount(&c, path)
		if err != nil {
			d.o.Log.Info("nfs: a mount was refused", "client", r.Client, "path", path, "err", err)
			r.Results = xdr.AppendUint32(r.Results, uint32(fsal.StatusOf(err)))
			return rpcmsg.Success
		}
		d.mounts.add(nfs3.Mount{Host: host, Dir: path})
		r.Results = nfs3.AppendMounted(r.Results, filehandle, rpcmsg.AuthSys)
	case nfs3.ProcDump:
		r.Results = nfs3.AppendMounts(r.Results, d.Mounts())
	case nfs3.ProcUmnt:
		d.mounts.remove(host, r.Args.String(nfs3.MaxPath))
	case nfs3.ProcUmntall:
		d.mounts.remove(host, "")
	case nfs3.ProcExport:
		rules := d.layer.Exports()
		list := make([]nfs3.Export, len(rules))
		for i, x := range rules {
			list[len(list)-1-i] = exportEntry(x)
		}
		r.Results = nfs3.AppendExports(r.Results, list)
	default:
		return rpcmsg.ProcUnavail
	}
	if r.Args.End() != nil {
		return rpcmsg.GarbageArgs
	}
	return rpcmsg.Success
}

// mount returns the filehandle of path, if an export allows the client to mount it.
func (d *Door) mount(c *fsal.Call, path string) ([]byte, error) {
	path = export.Clean(path)
	x, err := d.layer.Exports().For(c, path, c.RPC.Client)
	if err != nil {
		return nil, err
	}
	h, err := c.Mount(x, path)
	if err != nil {
		return nil, err
	}
	return d.layer.EncodeHandle(h), nil
}

// exportEntry returns the entry for x in the EXPORT reply, which showmount(8) prints.
func exportEntry(x *export.Rule) nfs3.Export {
	if len(x.Clients) == 0 {
		return nfs3.Export{Dir: x.Path, Groups: []string{"localhost"}}
	}
	return nfs3.Export{Dir: x.Path, Groups: x.Clients}
}
