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

// The supported protocols, named by their file system types in the kernel.
const (
	NFS   = "nfs"
	NineP = "9p"
)

// DefaultPort returns the well-known TCP port of NFS or NineP, and 0 for any other value.
func DefaultPort(via string) int { return map[string]int{NFS: 2049, NineP: 564}[via] }

// Target describes an export and its mount point.
type Target struct {
	Via  string // NFS or NineP
	Host string // name or address of the server
	Port int
	// Socket is the path of the server's socket on this machine, instead of Host and
	// Port. Only for NineP.
	Socket  string
	Path    string // exported path
	Dir     string // absolute path of the mount point, which is created if missing
	Options string // the user's mount(8) options, which override the defaults
	// Locks is set if the server has a lock manager that this machine can use with NFSv3. It is never set on the
	// server's own machine, where the kernel would have to run a second lock manager.
	Locks bool
	// Apart keeps an NFSv4 mount from sharing its cache with other mounts of the server (nosharecache). The
	// kernel resolves Path in that cache, and would mount the old directory if Path was just removed and
	// recreated.
	Apart bool
}

// Plan holds the mount(8) arguments for a Target. It can be executed, or printed as a command or an fstab line.
type Plan struct {
	Type    string // file system type
	Source  string
	Dir     string
	Options string
	// Direct is set if the helper mount.nfs is missing, so that mount(8) must call the kernel itself.
	Direct bool
	// Notes describe limitations of the mount, such as local-only locks, for the user.
	Notes []string
	// Refusal is the NFSv4 error, if Try fell back to NFSv3.
	Refusal error

	attempts      []attempt // for NFS on Linux, the best first
	machine       Machine
	network, addr string // where the server listens
}

// Plan returns the plan for mounting t, or fsapi.Invalid if t is not valid. It may resolve the server's name. It
// leaves the check of prerequisites to Mount.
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
	p := Plan{machine: m, Type: t.Via, Dir: t.Dir, network: "tcp", addr: net.JoinHostPort(t.Host, strconv.Itoa(t.Port))}
	var err error
	switch {
	case m.system == macOS:
		err = m.planMacOS(t, &p)
	case t.Via == NFS:
		err = m.planNFS(ctx, t, &p)
		return p, err // planNFS has merged t.Options
	default:
		err = planNineP(ctx, t, &p)
	}
	if t.Options != "" {
		p.Options += "," + t.Options
	}
	return p, err
}

// planNineP fills in p for 9P2000.L. The kernel needs an IP address instead of a host name, and exports require a
// privileged source port.
func planNineP(ctx context.Context, t Target, p *Plan) error {
	rest := "version=9p2000.L,access=client,posixacl,cache=mmap,msize=1048576,aname=" + path.Join("/", t.Path)
	if t.Socket != "" {
		p.network, p.addr, p.Source = "unix", t.Socket, t.Socket
		p.Options = "trans=unix," + rest
		return nil
	}
	a, err := lookUp(ctx, t.Host, "ip4") // older kernels parse only IPv4 addresses
	if err != nil {
		a, err = lookUp(ctx, t.Host, "ip6")
	}
	p.Source = a.String()
	p.Options = fmt.Sprintf("trans=tcp,port=%d,privport,%s", t.Port, rest)
	return err
}

// lookUp returns the first address of host. network is "ip", "ip4" or "ip6".
func lookUp(ctx context.Context, host, network string) (netip.Addr, error) {
	list, err := net.DefaultResolver.LookupNetIP(ctx, network, host)
	if err != nil {
		return netip.Addr{}, fsapi.Wrap(fsapi.NotExist, err, "find "+host)
	}
	return list[0].Unmap(), nil
}

// args returns the arguments for mount(8).
func (p Plan) args() []string {
	args := []string{"-t", p.Type, "-o", p.Options, p.Source, p.Dir}
	if p.Direct {
		args = append([]string{"-i"}, args...)
	}
	return args
}

// Command returns the mount command, quoted for a shell.
func (p Plan) Command() string {
	words := []string{"mount"}
	for _, a := range p.args() {
		words = append(words, shell.Quote(a))
	}
	return strings.Join(words, " ")
}

// Fstab returns the fstab(5) line that mounts the export at boot.
func (p Plan) Fstab() string {
	return fmt.Sprintf("%s %s %s %s,_netdev,nofail 0 0", escape(p.Source), escape(p.Dir), p.Type, escape(p.Options))
}
