package kernelmount

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"path"
	"strconv"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/shell"
)

// The kinds of mount: the names of file systems in the kernel.
const (
	NFS   = "nfs"
	NineP = "9p"
)

// DefaultPort is where a server of a kind listens by custom; 0 for what is no kind.
func DefaultPort(via string) int { return map[string]int{NFS: 2049, NineP: 564}[via] }

// Target is what is to be mounted, and where.
type Target struct {
	Via  string // NFS or NineP
	Host string // name or address of the server
	Port int
	// Socket is the path of the server's socket on this machine, instead of Host and
	// Port. Only for NineP.
	Socket  string
	Path    string // what the server exports
	Dir     string // absolute; where it is mounted, and made if missing
	Options string // of mount(8), which win over ours
	// Locks says that the server has a lock manager that this machine can use with NFS 3. That is never
	// so on the server's own machine, where the kernel would need to be another one.
	Locks bool
	// Apart keeps a mount of NFS 4 from sharing its cache with other mounts of the server. The kernel looks Path up in that
	// cache, and would mount the old directory if one was just removed and made again.
	Apart bool
}

// Plan is how to make a mount on a machine.
type Plan struct {
	Type    string // of the file system
	Source  string
	Dir     string
	Options string
	// Direct is without the helper mount.nfs, which is missing.
	Direct bool
	// Notes say what would be better with more on this machine or on the server.
	Notes []string
	// Refusal is why NFS 4 failed, after Try has mounted with version 3 instead.
	Refusal error

	attempts    []attempt // for NFS on Linux, the best first
	on          Machine
	network, at string // where the server listens
}

// Plan says how to mount t: fsapi.Invalid where that cannot be. It may look up the server's
// name, and does not ask whether the machine has what it takes: Mount does.
func (m Machine) Plan(ctx context.Context, t Target) (Plan, error) {
	if DefaultPort(t.Via) == 0 {
		return Plan{}, fsapi.Errorf(fsapi.Invalid, "%q is not a mount method: give %s or %s", t.Via, NFS, NineP)
	}
	if t.Via == NineP && strings.Contains(t.Path, ",") {
		return Plan{}, fsapi.Errorf(fsapi.Invalid, "a path with a comma cannot be mounted by 9P: %s", t.Path)
	}
	if strings.HasPrefix(t.Host, "-") { // mount(8) would read it as a flag
		return Plan{}, fsapi.Errorf(fsapi.Invalid, "%q is not a host name", t.Host)
	}
	p := Plan{on: m, Type: t.Via, Dir: t.Dir, network: "tcp", at: net.JoinHostPort(t.Host, strconv.Itoa(t.Port))}
	var err error
	switch {
	case m.system == macOS:
		err = m.planMacOS(t, &p)
	case t.Via == NFS:
		err = m.planNFS(ctx, t, &p)
		return p, err // with t.Options
	default:
		err = planNineP(ctx, t, &p)
	}
	if t.Options != "" {
		p.Options += "," + t.Options
	}
	return p, err
}

// planNineP is for 9P2000.L. The kernel wants an address, not a name, and exports want a port that
// only the superuser has.
func planNineP(ctx context.Context, t Target, p *Plan) error {
	rest := "version=9p2000.L,access=client,posixacl,cache=mmap,msize=1048576,aname=" + path.Join("/", t.Path)
	if t.Socket != "" {
		p.network, p.at, p.Source = "unix", t.Socket, t.Socket
		p.Options = "trans=unix," + rest
		return nil
	}
	a, err := lookUp(ctx, t.Host, "ip4") // older kernels read no other
	if err != nil {
		a, err = lookUp(ctx, t.Host, "ip6")
	}
	p.Source = a.String()
	p.Options = fmt.Sprintf("trans=tcp,port=%d,privport,%s", t.Port, rest)
	return err
}

// lookUp is the first address of a host, for network "ip", "ip4" or "ip6".
func lookUp(ctx context.Context, host, network string) (netip.Addr, error) {
	list, err := net.DefaultResolver.LookupNetIP(ctx, network, host)
	if err != nil {
		return netip.Addr{}, fsapi.Wrap(fsapi.NotExist, err, "find "+host)
	}
	return list[0].Unmap(), nil
}

// args are those of mount(8).
func (p Plan) args() []string {
	args := []string{"-t", p.Type, "-o", p.Options, p.Source, p.Dir}
	if p.Direct {
		args = append([]string{"-i"}, args...)
	}
	return args
}

// Command is what does it, for a shell.
func (p Plan) Command() string {
	words := []string{"mount"}
	for _, a := range p.args() {
		words = append(words, shell.Quote(a))
	}
	return strings.Join(words, " ")
}

// Fstab is the line of fstab(5) that does it at each start of the machine.
func (p Plan) Fstab() string {
	return fmt.Sprintf("%s %s %s %s,_netdev,nofail 0 0", escape(p.Source), escape(p.Dir), p.Type, escape(p.Options))
}
