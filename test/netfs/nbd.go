package netfs

import (
	"errors"
	"fmt"
	"io"
	"net"
	"syscall"

	"github.com/strakefs/strake/internal/transport/wire/nbd"
)

// Disk is an attached NBD device, with one request under way at a time.
type Disk struct{ conn net.Conn }

// Attach negotiates an export over a connection, which it owns.
func Attach(c net.Conn, export string) (Disk, error) {
	const exportSize = 8 + 2 // its size and flags
	_, err := c.Write(nbd.AppendOption(nbd.AppendClientFlags(nil, nbd.FixedNewstyle|nbd.NoZeroes), nbd.OptExportName, []byte(export)))
	if err == nil {
		_, err = io.ReadFull(c, make([]byte, nbd.GreetingSize+exportSize))
	}
	if err != nil {
		return Disk{}, errors.Join(err, c.Close())
	}
	return Disk{c}, nil
}

func (d Disk) request(r nbd.Request, payload []byte) error {
	if _, err := d.conn.Write(append(r.Append(nil), payload...)); err != nil {
		return err
	}
	var reply [nbd.SimpleSize]byte
	if _, err := io.ReadFull(d.conn, reply[:]); err != nil {
		return err
	}
	if _, errno, err := nbd.ParseSimple(reply[:]); errno != 0 || err != nil {
		return errors.Join(fmt.Errorf("NBD command %d: %w", r.Command, syscall.Errno(errno)), err)
	}
	return nil
}

// Pread reads n bytes.
func (d Disk) Pread(off, n int) ([]byte, error) {
	if err := d.request(nbd.Request{Command: nbd.CmdRead, Offset: uint64(off), Length: uint32(n)}, nil); err != nil {
		return nil, err
	}
	data := make([]byte, n)
	_, err := io.ReadFull(d.conn, data)
	return data, err
}

// Pwrite writes data, and with sync makes the device durable.
func (d Disk) Pwrite(off int, data []byte, sync bool) error {
	r := nbd.Request{Command: nbd.CmdWrite, Offset: uint64(off), Length: uint32(len(data))}
	if sync {
		r.Flags = nbd.FlagFUA
	}
	return d.request(r, data)
}

// Flush makes the device durable.
func (d Disk) Flush() error { return d.request(nbd.Request{Command: nbd.CmdFlush}, nil) }

// Close returns when the server has let go of the device.
func (d Disk) Close() error {
	disconnect := nbd.Request{Command: nbd.CmdDisc}
	_, err := d.conn.Write(disconnect.Append(nil))
	if err == nil {
		_, err = io.Copy(io.Discard, d.conn)
	}
	return errors.Join(err, d.conn.Close())
}
