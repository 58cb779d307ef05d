package csi

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/wire/nbd"
)

// disks are those of the server that the kernel of this node has attached, by its NBD client. The
// kernel knows of which volume each is, so that nothing has to be remembered here, and goes on
// with them while no driver runs. Safe for concurrent use.
type disks struct {
	locate func(ctx context.Context) (addresses []string, err error)
	log    *slog.Logger

	mu     sync.Mutex // held while the kernel is told something
	family *family    // nil: not found yet; guarded by mu
}

// Times of an attached disk, in seconds. A request that has no answer is sent again, on a new
// connection where the old one is dead. Without a connection, programs wait as long as for NFS.
const (
	requestTime = 30
	awayTime    = 7 * 24 * 3600
)

// ours begins what the kernel knows of our disks: the name of an export follows, which is the
// volume with options.
const ours = "strake:"

// exports are the names of our disks that are attached, by the numbers of their devices.
func exports() map[int]string {
	all := map[int]string{}
	list, _ := filepath.Glob("/sys/block/nbd*/backend") // the pattern is right
	for _, name := range list {
		b, _ := os.ReadFile(name) // it has just been detached
		index, err := strconv.Atoi(strings.TrimPrefix(filepath.Base(filepath.Dir(name)), "nbd"))
		if export, ok := strings.CutPrefix(strings.TrimSpace(string(b)), ours); ok && err == nil {
			all[index] = export
		}
	}
	return all
}

// attached finds the disk of a volume: the number of its device and the name of its export; ""
// where this node has not attached it.
func attached(volume string) (index int, export string) {
	for index, export := range exports() {
		if strings.HasPrefix(export, volume+":") {
			return index, export
		}
	}
	return 0, ""
}

func device(index int) string { return "/dev/nbd" + strconv.Itoa(index) }

// call tells the kernel something.
func (d *disks) call(command byte, attrs []byte) (map[uint16][]byte, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.family == nil {
		found, err := findFamily("nbd")
		if errors.Is(err, fsapi.NotExist) {
			_ = exec.Command("modprobe", "nbd").Run() // a container may have none
			found, err = findFamily("nbd")
		}
		if err != nil {
			return nil, fsapi.Errorf(fsapi.NotSupported, "the kernel of this node has no NBD client for disks: run `modprobe nbd` there at each start (/etc/modules-load.d), and install the package with all modules if there is none (%w)", err)
		}
		d.family = found
	}
	return d.family.call(command, attrs)
}

// attach attaches the disk of a volume unless it is attached, and returns its device. alone
// keeps other nodes from it.
func (d *disks) attach(ctx context.Context, volume string, alone, readOnly bool) (string, error) {
	// Each write is durable before it is answered: the kernel connects again after a crash of
	// the server, and would not hear that anything is lost.
	export := volume + ":durable:shared"
	switch {
	case readOnly:
		export = volume + ":readonly"
	case alone:
		export = volume + ":durable:exclusive"
	}
	if index, have := attached(volume); have == export {
		return device(index), nil
	} else if have != "" {
		return "", fsapi.Errorf(fsapi.Exist, "the disk %s is attached already, with another access mode (%s)", volume, have)
	}
	c, e, err := d.open(ctx, export)
	if err != nil {
		return "", err
	}
	defer func() { _ = c.Close() }() // the kernel has its own
	attrs := number64(nil, nbdSize, e.Size)
	attrs = number64(attrs, nbdBlockSize, 512)
	attrs = number64(attrs, nbdServerFlags, uint64(e.Flags))
	attrs = number64(attrs, nbdTimeout, requestTime)
	attrs = number64(attrs, nbdDeadTime, awayTime)
	attrs = text(attrs, nbdBackend, ours+export)
	attrs = append(attrs, sockets(c)...)
	answer, err := d.call(nbdConnect, attrs)
	if err != nil {
		return "", fsapi.Errorf(kindOr(err, fsapi.IO), "attach the disk %s: %w", volume, err)
	}
	if len(answer[nbdIndex]) != 4 {
		return "", fsapi.Errorf(fsapi.IO, "the kernel does not say at which device the disk %s is", volume)
	}
	index := int(native.Uint32(answer[nbdIndex]))
	if exports()[index] == "" { // nobody could find it later
		_, _ = d.call(nbdDisconnect, attribute(nil, nbdIndex, answer[nbdIndex]))
		return "", fsapi.Errorf(fsapi.NotSupported, "the kernel of this node is too old for disks: it takes Linux 5.14")
	}
	return device(index), nil
}

// kindOr is the kind of an error that has one.
func kindOr(err error, other fsapi.Kind) fsapi.Kind {
	if k := fsapi.KindOf(err); k != fsapi.Other {
		return k
	}
	return other
}

// socket is a connection that the kernel can have.
type socket struct {
	net.Conn
	file *os.File
}

// Close closes it for this process.
func (s *socket) Close() error { return errors.Join(s.file.Close(), s.Conn.Close()) }

func sockets(s *socket) []byte {
	item := attribute(nil, nbdSocketFD, word(uint32(s.file.Fd())))
	return attribute(nil, nbdSockets|syscall.NLA_F_NESTED, attribute(nil, nbdSocket|syscall.NLA_F_NESTED, item))
}

// open connects to an export, for the kernel to use it.
func (d *disks) open(ctx context.Context, export string) (*socket, nbd.Export, error) {
	c, err := d.connect(ctx)
	if err != nil {
		return nil, nbd.Export{}, err
	}
	e, err := negotiate(c, export, nbd.OptGo)
	if err == nil {
		var f *os.File
		if f, err = c.(*net.TCPConn).File(); err == nil {
			return &socket{c, f}, e, nil
		}
	}
	_ = c.Close()
	return nil, e, err
}

// size asks the server how large the disk of a volume is.
func (d *disks) size(ctx context.Context, volume string) (int64, error) {
	c, err := d.connect(ctx)
	if err != nil {
		return 0, err
	}
	defer func() { _ = c.Close() }()
	e, err := negotiate(c, volume+":readonly", nbd.OptInfo)
	return int64(e.Size), err
}

// connect connects to the first server that greets. All are asked at once: one that is dead must not hold up the
// others, and one that has lost its cluster says nothing.
func (d *disks) connect(ctx context.Context) (net.Conn, error) {
	addresses, err := d.locate(ctx)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, dialTime)
	defer cancel()
	conn, err := client.DialFirst(ctx, addresses, greeted)
	return conn, fsapi.Wrap(fsapi.IO, err, "no NBD server answers")
}

// greeted connects to a server, and returns when it has greeted. The deadline of ctx is that of the connection.
func greeted(ctx context.Context, address string) (net.Conn, error) {
	c, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	stop := context.AfterFunc(ctx, func() { _ = c.Close() })
	end, _ := ctx.Deadline() // it has one
	greeting := make([]byte, nbd.GreetingSize)
	if err = c.SetDeadline(end); err == nil {
		_, err = io.ReadFull(c, greeting)
	}
	if err == nil {
		_, err = nbd.ParseGreeting(greeting)
	}
	if !stop() && err == nil { // another was faster
		err = ctx.Err()
	}
	if err != nil {
		_ = c.Close()
		return nil, fsapi.Errorf(fsapi.IO, "the service at %s is not an NBD server: %w", address, err)
	}
	return c, nil
}

// negotiate asks a server that has greeted for a disk, to use it (OptGo) or to know of it (OptInfo).
func negotiate(c net.Conn, name string, how nbd.Option) (e nbd.Export, err error) {
	ask := nbd.Go{Name: name}
	b := nbd.AppendClientFlags(nil, nbd.FixedNewstyle|nbd.NoZeroes)
	if _, err := c.Write(nbd.AppendOption(b, how, ask.Append(nil))); err != nil {
		return e, fsapi.Errorf(fsapi.IO, "ask for the disk: %w", err)
	}
	for {
		_, reply, data, err := nbd.ReadReply(c)
		if err != nil {
			return e, fsapi.Errorf(fsapi.IO, "ask for the disk: %w", err)
		}
		switch {
		case reply == nbd.RepAck:
			return e, c.SetDeadline(time.Time{})
		case reply == nbd.RepInfo && len(data) == 12: // an export is the only one that is so long
			if e, err = nbd.ParseExport(data[2:]); err != nil {
				return e, fsapi.Errorf(fsapi.IO, "ask for the disk: %w", err)
			}
		case reply == nbd.RepErrTLSReqd:
			return e, fsapi.Errorf(fsapi.NotSupported, "the NBD server wants certificates, which the kernel's client does not have: omit tls_cert in [nbd], in a network that you trust")
		case reply == nbd.RepErrUnknown:
			return e, fsapi.Errorf(fsapi.NotExist, "%s", refusal(data, "the server has no such disk"))
		case reply.IsError():
			return e, fsapi.Errorf(fsapi.Busy, "%s", refusal(data, "the server refuses the disk"))
		}
	}
}

// refusal is what the server says, or text.
func refusal(data []byte, text string) string {
	if said, err := nbd.ParseString(data); err == nil && said != "" {
		return said
	}
	return text
}

// detach takes the disk of a volume away, if it is there.
func (d *disks) detach(volume string) error {
	index, export := attached(volume)
	if export == "" {
		return nil
	}
	if _, err := d.call(nbdDisconnect, attribute(nil, nbdIndex, word(uint32(index)))); err != nil && !errors.Is(err, syscall.EINVAL) { // it has just gone
		return fsapi.Errorf(kindOr(err, fsapi.IO), "detach the disk %s: %w", volume, err)
	}
	return nil
}

// grow tells the kernel how large the disk of a volume is now.
func (d *disks) grow(ctx context.Context, volume string) (int64, error) {
	index, export := attached(volume)
	if export == "" {
		return 0, fsapi.Errorf(fsapi.NotExist, "this node has no disk %s", volume)
	}
	size, err := d.size(ctx, volume)
	if err != nil {
		return 0, err
	}
	attrs := number64(attribute(nil, nbdIndex, word(uint32(index))), nbdSize, uint64(size))
	if _, err := d.call(nbdReconfigure, text(attrs, nbdBackend, ours+export)); err != nil {
		return 0, fsapi.Errorf(kindOr(err, fsapi.IO), "make the disk %s larger: %w", volume, err)
	}
	return size, nil
}
