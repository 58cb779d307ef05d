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

// disks attaches block volumes through the kernel's NBD client. The kernel stores the export name of each
// device as its backend identifier, so the driver needs no state of its own, and devices keep working while the
// driver is down. It is safe for concurrent use.
type disks struct {
	locate func(ctx context.Context) (addresses []string, err error)
	log    *slog.Logger

	mu     sync.Mutex // serializes netlink commands
	family *family    // resolved on first use; guarded by mu
}

// Timeouts of an NBD device, in seconds. After requestTimeout the kernel resends a request, on a new connection
// if the old one is dead. Without a connection, I/O blocks for up to deadConnTimeout, much as on a hard NFS
// mount.
const (
	requestTimeout  = 30
	deadConnTimeout = 7 * 24 * 3600
)

// backendPrefix marks the backend identifiers of this driver's devices. The export name follows it: a volume ID
// and colon-separated options.
const backendPrefix = "strake:"

// attachedExports returns the export name of each device that this driver has attached, by device index.
func attachedExports() map[int]string {
	all := map[int]string{}
	list, _ := filepath.Glob("/sys/block/nbd*/backend") // fails only for a malformed pattern
	for _, name := range list {
		b, _ := os.ReadFile(name) // fails if the device was just detached
		index, err := strconv.Atoi(strings.TrimPrefix(filepath.Base(filepath.Dir(name)), "nbd"))
		if export, ok := strings.CutPrefix(strings.TrimSpace(string(b)), backendPrefix); ok && err == nil {
			all[index] = export
		}
	}
	return all
}

// findAttached returns the device index and export name of a volume. export is "" if it is not attached.
func findAttached(volume string) (index int, export string) {
	for index, export := range attachedExports() {
		if strings.HasPrefix(export, volume+":") {
			return index, export
		}
	}
	return 0, ""
}

func device(index int) string { return "/dev/nbd" + strconv.Itoa(index) }

// call sends a netlink command to the NBD client, loading the kernel module if necessary.
func (d *disks) call(command byte, attrs []byte) (map[uint16][]byte, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.family == nil {
		found, err := findFamily("nbd")
		if errors.Is(err, fsapi.NotExist) {
			_ = exec.Command("modprobe", "nbd").Run() // best effort: a container may lack modprobe
			found, err = findFamily("nbd")
		}
		if err != nil {
			return nil, fsapi.Errorf(fsapi.NotSupported, "the kernel of this node has no NBD client for disks: "+
				"run `modprobe nbd` there at each start (/etc/modules-load.d), "+
				"and install the package with all modules if there is none (%w)", err)
		}
		d.family = found
	}
	return d.family.call(command, attrs)
}

// attach attaches a block volume, unless it is already attached, and returns the device path. With exclusive,
// the server refuses other nodes. It returns fsapi.Exist if the volume is attached in another access mode.
func (d *disks) attach(ctx context.Context, volume string, exclusive, readOnly bool) (string, error) {
	// With "durable" the server syncs each write before it replies. The kernel reconnects transparently after a
	// server crash, so the loss of cached writes would otherwise go unnoticed.
	export := volume + ":durable:shared"
	switch {
	case readOnly:
		export = volume + ":readonly"
	case exclusive:
		export = volume + ":durable:exclusive"
	}
	if index, have := findAttached(volume); have == export {
		return device(index), nil
	} else if have != "" {
		return "", fsapi.Errorf(fsapi.Exist, "the disk %s is attached already, with another access mode (%s)", volume, have)
	}
	c, e, err := d.open(ctx, export)
	if err != nil {
		return "", err
	}
	defer func() { _ = c.Close() }() // the kernel keeps its own reference
	attrs := appendUint64Attr(nil, nbdSize, e.Size)
	attrs = appendUint64Attr(attrs, nbdBlockSize, 512)
	attrs = appendUint64Attr(attrs, nbdServerFlags, uint64(e.Flags))
	attrs = appendUint64Attr(attrs, nbdTimeout, requestTimeout)
	attrs = appendUint64Attr(attrs, nbdDeadTime, deadConnTimeout)
	attrs = appendStringAttr(attrs, nbdBackend, backendPrefix+export)
	attrs = append(attrs, socketsAttr(c)...)
	reply, err := d.call(nbdConnect, attrs)
	if err != nil {
		return "", fsapi.Errorf(kindOr(err, fsapi.IO), "attach the disk %s: %w", volume, err)
	}
	if len(reply[nbdIndex]) != 4 {
		return "", fsapi.Errorf(fsapi.IO, "the kernel returned no device index for the disk %s", volume)
	}
	index := int(native.Uint32(reply[nbdIndex]))
	if attachedExports()[index] == "" { // without a backend identifier, the device could not be found again
		_, _ = d.call(nbdDisconnect, appendAttr(nil, nbdIndex, reply[nbdIndex]))
		return "", fsapi.Errorf(fsapi.NotSupported, "the kernel of this node is too old for disks: Linux 5.14 or newer is required")
	}
	return device(index), nil
}

// kindOr returns the kind of err, or other if it has none.
func kindOr(err error, other fsapi.Kind) fsapi.Kind {
	if k := fsapi.KindOf(err); k != fsapi.Other {
		return k
	}
	return other
}

// socket is a connection with a duplicate file descriptor to pass to the kernel.
type socket struct {
	net.Conn
	file *os.File
}

// Close closes this process's descriptors. A reference that the kernel holds stays open.
func (s *socket) Close() error { return errors.Join(s.file.Close(), s.Conn.Close()) }

// socketsAttr encodes s as an NBD_ATTR_SOCKETS list.
func socketsAttr(s *socket) []byte {
	item := appendAttr(nil, nbdSocketFD, uint32Bytes(uint32(s.file.Fd())))
	return appendAttr(nil, nbdSockets|syscall.NLA_F_NESTED, appendAttr(nil, nbdSocket|syscall.NLA_F_NESTED, item))
}

// open connects to an export and completes the handshake. The socket is then in the transmission phase.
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

// size queries the server for the size of a block volume in bytes.
func (d *disks) size(ctx context.Context, volume string) (int64, error) {
	c, err := d.connect(ctx)
	if err != nil {
		return 0, err
	}
	defer func() { _ = c.Close() }()
	e, err := negotiate(c, volume+":readonly", nbd.OptInfo)
	return int64(e.Size), err
}

// connect returns a connection to the first server that sends an NBD greeting. It dials all in parallel, so
// that a dead server causes no delay. A server that is cut off from its cluster sends no greeting.
func (d *disks) connect(ctx context.Context) (net.Conn, error) {
	addresses, err := d.locate(ctx)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	conn, err := client.DialFirst(ctx, addresses, dialNBD)
	return conn, fsapi.Wrap(fsapi.IO, err, "no NBD server answers")
}

// dialNBD connects to a server and reads its greeting. The connection inherits the deadline of ctx.
func dialNBD(ctx context.Context, address string) (net.Conn, error) {
	c, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	stop := context.AfterFunc(ctx, func() { _ = c.Close() })
	end, _ := ctx.Deadline() // set by connect
	greeting := make([]byte, nbd.GreetingSize)
	if err = c.SetDeadline(end); err == nil {
		_, err = io.ReadFull(c, greeting)
	}
	if err == nil {
		_, err = nbd.ParseGreeting(greeting)
	}
	if !stop() && err == nil { // cancelled, for example because another server won the race
		err = ctx.Err()
	}
	if err != nil {
		_ = c.Close()
		return nil, fsapi.Errorf(fsapi.IO, "the service at %s is not an NBD server: %w", address, err)
	}
	return c, nil
}

// negotiate continues the fixed newstyle handshake after the greeting. OptGo selects the export, and OptInfo
// only queries it. On success it clears the connection's deadline.
func negotiate(c net.Conn, name string, option nbd.Option) (e nbd.Export, err error) {
	req := nbd.Go{Name: name}
	b := nbd.AppendClientFlags(nil, nbd.FixedNewstyle|nbd.NoZeroes)
	if _, err := c.Write(nbd.AppendOption(b, option, req.Append(nil))); err != nil {
		return e, fsapi.Errorf(fsapi.IO, "NBD handshake: %w", err)
	}
	for {
		_, reply, data, err := nbd.ReadReply(c)
		if err != nil {
			return e, fsapi.Errorf(fsapi.IO, "NBD handshake: %w", err)
		}
		switch {
		case reply == nbd.RepAck:
			return e, c.SetDeadline(time.Time{})
		case reply == nbd.RepInfo && len(data) == 12: // NBD_INFO_EXPORT, recognized by its length
			if e, err = nbd.ParseExport(data[2:]); err != nil {
				return e, fsapi.Errorf(fsapi.IO, "NBD handshake: %w", err)
			}
		case reply == nbd.RepErrTLSReqd:
			return e, fsapi.Errorf(fsapi.NotSupported, "the NBD server wants certificates, which the kernel's client does not have: "+
				"omit tls_cert in [nbd], in a network that you trust")
		case reply == nbd.RepErrUnknown:
			return e, fsapi.Errorf(fsapi.NotExist, "%s", errorMessage(data, "the server has no such disk"))
		case reply.IsError():
			return e, fsapi.Errorf(fsapi.Busy, "%s", errorMessage(data, "the server refuses the disk"))
		}
	}
}

// errorMessage returns the message of an NBD error reply, or text if there is none.
func errorMessage(data []byte, text string) string {
	if msg, err := nbd.ParseString(data); err == nil && msg != "" {
		return msg
	}
	return text
}

// detach disconnects the device of a volume. It succeeds if the volume is not attached.
func (d *disks) detach(volume string) error {
	index, export := findAttached(volume)
	if export == "" {
		return nil
	}
	_, err := d.call(nbdDisconnect, appendAttr(nil, nbdIndex, uint32Bytes(uint32(index))))
	if err != nil && !errors.Is(err, syscall.EINVAL) { // EINVAL: already disconnected
		return fsapi.Errorf(kindOr(err, fsapi.IO), "detach the disk %s: %w", volume, err)
	}
	return nil
}

// resize sets the size of an attached device to the volume's current size on the server, and returns it.
func (d *disks) resize(ctx context.Context, volume string) (int64, error) {
	index, export := findAttached(volume)
	if export == "" {
		return 0, fsapi.Errorf(fsapi.NotExist, "this node has no disk %s", volume)
	}
	size, err := d.size(ctx, volume)
	if err != nil {
		return 0, err
	}
	attrs := appendUint64Attr(appendAttr(nil, nbdIndex, uint32Bytes(uint32(index))), nbdSize, uint64(size))
	if _, err := d.call(nbdReconfigure, appendStringAttr(attrs, nbdBackend, backendPrefix+export)); err != nil {
		return 0, fsapi.Errorf(kindOr(err, fsapi.IO), "resize the disk %s: %w", volume, err)
	}
	return size, nil
}
