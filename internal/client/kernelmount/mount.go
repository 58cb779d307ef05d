package kernelmount

import (
	"context"
	"errors"
	"net"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/mountinfo"
	"github.com/strakefs/strake/internal/transport/oncrpc"
	"github.com/strakefs/strake/internal/transport/wire/nfs3"
	"github.com/strakefs/strake/internal/transport/wire/nlm"
	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
)

// pingTimeout bounds the check that the server is reachable. mount(8) alone would wait for minutes.
const pingTimeout = 10 * time.Second

// Mount creates the mount point if necessary and mounts the export. hides reports that the mount covers existing
// files. It returns fsapi.NotSupported if a prerequisite is missing and fsapi.NotPermitted if the user is not
// root, each with the remedy. It updates p as Try does.
func (p *Plan) Mount(ctx context.Context) (hides bool, err error) {
	if err := p.machine.check(p.Type); err != nil {
		return false, err
	}
	if t := p.machine.Mounted(p.Dir); t == NFS || t == NineP || t == mountinfo.NFSType || strings.HasPrefix(t, "fuse.") {
		return false, fsapi.Errorf(fsapi.Busy, "%s is mounted already", p.Dir)
	}
	if err := p.ping(ctx); err != nil {
		return false, err
	}
	if err := os.MkdirAll(p.Dir, 0o755); err != nil {
		return false, err
	}
	list, err := os.ReadDir(p.Dir)
	if err != nil {
		return false, err
	}
	if p.Type == NineP { // older kernels do not load the transport on demand
		_ = run(ctx, "modprobe", "9pnet_fd")
	}
	return len(list) > 0, p.Try(ctx, func(p Plan) error { return run(ctx, "mount", p.args()...) })
}

// ping checks that the server responds: to a NULL call for NFS, and to a connection attempt for 9P.
func (p Plan) ping(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, pingTimeout)
	defer cancel()
	if p.Type != NFS {
		c, err := new(net.Dialer).DialContext(ctx, p.network, p.addr)
		if err != nil {
			return fsapi.Wrap(fsapi.IO, err, "no 9P server answers at "+p.addr)
		}
		return c.Close()
	}
	_, err := oncrpc.Call(ctx, p.network, p.addr, rpcmsg.Call{Program: nfs3.Program, Version: nfs3.Version}, nil)
	if err != nil {
		return fsapi.Wrap(fsapi.IO, err, "no NFS server answers at "+p.addr)
	}
	return nil
}

// Unmount runs umount(8) on dir. It returns fsapi.Busy while files are in use.
func Unmount(ctx context.Context, dir string) error { return run(ctx, "umount", dir) }

// run runs a program such as mount(8). If the program fails, its output becomes the error.
func run(ctx context.Context, name string, args ...string) error {
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Env = append(os.Environ(), "LC_ALL=C")
	out, err := cmd.CombinedOutput()
	if err == nil {
		return nil
	}
	output := strings.Join(strings.Fields(string(out)), " ")
	if errors.Is(err, exec.ErrNotFound) || output == "" {
		return fsapi.Wrap(fsapi.Other, err, name)
	}
	kind, hint := explain(output)
	return fsapi.Errorf(kind, "%s%s", output, hint)
}

// explain maps the output of mount(8) or umount(8) to an error kind and a hint to append.
func explain(output string) (fsapi.Kind, string) {
	for _, m := range []struct {
		word string
		kind fsapi.Kind
		hint string
	}{
		{"busy", fsapi.Busy, ""},
		{"denied", fsapi.Access, ": an [[export]] of the server must name this machine; the server's log says why it refuses"},
		// mount(8) retries a refused mount read-only, and reports only that failure.
		{"read-only", fsapi.Access, ": the server refuses. An [[export]] there must name this machine, " +
			"and its token, if it has one, is part of -o aname=TOKEN@/DIRECTORY; the server's log says more"},
		{"not permitted", fsapi.NotPermitted, ": in a container, mounting takes the capability SYS_ADMIN"},
		{"special device", fsapi.NotExist, ": the server has no such directory or volume"},
		{"No such file", fsapi.NotExist, ": the server has no such directory or volume"},
		{"rotocol not supported", fsapi.NotSupported, ": " + VersionHint},
		{"requested NFS version", fsapi.NotSupported, ": " + VersionHint},
		{"rpc.statd", fsapi.NotSupported, ": or give -o nolock, and locks hold on this machine only"},
	} {
		if strings.Contains(output, m.word) {
			return m.kind, m.hint
		}
	}
	return fsapi.Other, ""
}

// Locks reports whether host has registered a lock manager (NLM) with its portmapper, where the kernel looks for
// it.
func Locks(ctx context.Context, host string) bool {
	ctx, cancel := context.WithTimeout(ctx, pingTimeout/5)
	defer cancel()
	a, err := lookUp(ctx, host, "ip")
	if err != nil {
		return false // the mount itself will report the error
	}
	_, err = oncrpc.Caller{}.Locate(ctx, "tcp", a, nlm.Program, nlm.Version4)
	return err == nil
}
