package main

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/bench/rig"
	"github.com/strakefs/strake/test/vm"
)

// The names of the systems.
const (
	strake  = "strake"
	durable = "durable" // the reference of the bar
	plain   = "plain"
)

// The ports at which every system serves.
const (
	nfsPort   = "2049"
	ninePPort = "564"
)

// nineP stands for 9P2000.L among the versions of NFS.
const nineP = "9p"

// system is a server that is measured.
type system struct {
	name, title string
	// start returns once the server takes connections.
	start func(ctx context.Context, m *rig.Machine) (export, error)
}

// systems are the servers of a version.
func (o *options) systems(version string) []system {
	start := o.startGanesha
	if version == nineP {
		start = o.startDiod
	}
	// A peer exports a new directory, and itself flushes only the data of files. With dirsync, ext4 makes each change of a
	// name below that directory durable before the call returns.
	peer := func(dirsync bool) func(context.Context, *rig.Machine) (export, error) {
		return func(ctx context.Context, m *rig.Machine) (export, error) {
			err := os.Mkdir(m.Dir+"/data", 0o755)
			if err == nil && dirsync {
				_, err = rig.Output(exec.CommandContext(ctx, "chattr", "+D", m.Dir+"/data")) // new directories inherit it
			}
			if err != nil {
				return export{}, err
			}
			return start(ctx, m)
		}
	}
	all := []system{
		{strake, "Strake", o.startStrake},
		{durable, "ganesha, dirsync", peer(true)},
		{plain, "ganesha, not durable", peer(false)},
	}
	switch {
	case version == nineP: // it promises nothing before an fsync, so Strake does not wait for the disk either
		all = []system{all[0], {plain, "diod", peer(false)}}
	case o.xfs:
		all = []system{all[0], {durable, "ganesha, wsync", peer(false)}}
	}
	return slices.DeleteFunc(all, func(s system) bool { return !o.servers.MatchString(s.name) })
}

const strakeConfig = `[nfs]
listen = "` + vm.Server + `:` + nfsPort + `"
[ninep]
listen = "` + vm.Server + `:` + ninePPort + `"
[[export]]
path = "/"
clients = ["` + clientAddress + `"]
squash = "none"
`

func (o *options) startStrake(ctx context.Context, m *rig.Machine) (export, error) {
	config := filepath.Join(m.Dir, "strake.toml")
	if err := os.WriteFile(config, []byte(strakeConfig), 0o600); err != nil {
		return export{}, err
	}
	if err := m.Serve(ctx, nil, o.strake, "serve", "--data", m.Dir+"/data", "--config", config); err != nil {
		return export{}, err
	}
	return export{"/", nfsPort}, awaitPort(ctx, nfsPort)
}

const ganeshaMountPort = "20048"

// ganeshaConfig has the defaults, but for what needs further daemons, and for the grace period after a start.
const ganeshaConfig = `NFS_CORE_PARAM { NFS_Port = ` + nfsPort + `; MNT_Port = ` + ganeshaMountPort + `; Enable_NLM = false; Enable_RQUOTA = false; mount_path_pseudo = true; }
NFSV4 { Graceless = true; Only_Numeric_Owners = true; RecoveryRoot = "%[1]s/recovery"; }
NFS_KRB5 { Active_krb5 = false; }
EXPORT { Export_Id = 1; Path = "%[1]s/data"; Pseudo = "/data"; Access_Type = RW; Squash = No_Root_Squash; SecType = sys; FSAL { Name = VFS; } }
`

func (o *options) startGanesha(ctx context.Context, m *rig.Machine) (export, error) {
	config := filepath.Join(m.Dir, "ganesha.conf")
	err := os.WriteFile(config, fmt.Appendf(nil, ganeshaConfig, m.Dir), 0o600)
	if err == nil {
		err = m.Serve(ctx, nil, o.ganesha, "-F", "-f", config, "-L", "STDERR", "-p", m.Dir+"/pid")
	}
	if err != nil {
		return export{}, err
	}
	return export{"/data", ganeshaMountPort}, awaitPort(ctx, nfsPort)
}

func (o *options) startDiod(ctx context.Context, m *rig.Machine) (export, error) {
	x := export{Path: m.Dir + "/data"}
	if err := m.Serve(ctx, nil, o.diod, "--foreground", "--no-auth", "--config-file=/dev/null", "--logdest=stderr",
		"--listen="+vm.Server+":"+ninePPort, "--export="+x.Path); err != nil {
		return export{}, err
	}
	return x, awaitPort(ctx, ninePPort)
}

// nameHosts gives this process an /etc/hosts of its own. diod looks up the name of each client, and drops the connection
// if no name server can be reached.
func nameHosts(dir string) error {
	hosts := filepath.Join(dir, "hosts")
	known, _ := os.ReadFile("/etc/hosts") // without it, the mount fails
	if err := os.WriteFile(hosts, fmt.Appendf(known, "\n%s server\n%s client\n", vm.Server, clientAddress), 0o644); err != nil {
		return err
	}
	if err := unix.Mount(hosts, "/etc/hosts", "", unix.MS_BIND, ""); err != nil {
		return fmt.Errorf("mount /etc/hosts: %w", err)
	}
	return nil
}

// startPortmapper starts the rpcbind without which ganesha does not serve version 3. Its socket and state are in /run, so
// this process gets a /run of its own.
func startPortmapper(ctx context.Context, dir string) (*rig.Machine, error) {
	if err := unix.Mount("tmpfs", "/run", "tmpfs", 0, "mode=755"); err != nil {
		return nil, fmt.Errorf("mount /run: %w", err)
	}
	m := &rig.Machine{Name: "rpcbind", Dir: dir}
	err := m.Serve(ctx, nil, "rpcbind", "-f")
	if err == nil {
		err = awaitPort(ctx, "111")
	}
	if err != nil {
		m.Kill()
	}
	return m, err
}

// awaitPort returns when a server takes connections.
func awaitPort(ctx context.Context, port string) error {
	return rig.AwaitListener(ctx, "tcp", net.JoinHostPort(vm.Server, port))
}
