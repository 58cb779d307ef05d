package fuseconn

import (
	"fmt"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// The protocol's versions: the major number, the oldest minor number that is served, and the newest that is known.
const (
	major    = 7
	minMinor = 12
	maxMinor = 28
)

// CapSyncfs is FUSE_HAS_SYNCFS of protocol 7.47, with which a privileged server asks for the requests of Syncer.
const CapSyncfs = 1 << 44

// handshake answers the first request, FUSE_INIT.
func (c *Conn) handshake() error {
	b := c.buffers.get()
	defer c.buffers.put(b)
	n, err := c.readRequest(*b)
	if err != nil {
		return fmt.Errorf("waiting for the kernel's first request: %w", err)
	}
	var r request
	r.load(b.message(n), nil)
	q := in[fuse.InitIn](&r)
	switch {
	case q.Opcode != opInit:
		return fmt.Errorf("the kernel's first request is number %d, not FUSE_INIT", q.Opcode)
	case q.Major != major || q.Minor < minMinor:
		return fmt.Errorf("the kernel speaks FUSE %d.%d: %d.%d or newer is needed", q.Major, q.Minor, major, minMinor)
	}
	return c.replyToInit(q)
}

// replyToInit negotiates the protocol version, capabilities and limits.
func (c *Conn) replyToInit(q *fuse.InitIn) error {
	c.capabilities, c.offered = q.Flags64()&c.o.Capabilities, q.Flags64()
	var r request
	a := out[fuse.InitOut](&r)
	*a = fuse.InitOut{
		Major: major, Minor: min(q.Minor, maxMinor),
		Flags: uint32(c.capabilities) | fuse.CAP_INIT_EXT, Flags2: uint32(c.capabilities >> 32),
		MaxReadAhead: min(q.MaxReadAhead, uint32(c.o.MaxReadAhead)), MaxWrite: uint32(c.o.MaxWrite),
		MaxPages:      uint16((c.o.MaxWrite-1)/unix.Getpagesize() + 1),
		MaxBackground: uint16(c.o.MaxBackground), CongestionThreshold: uint16(c.o.MaxBackground * 3 / 4),
		MaxStackDepth:  1, // passthrough files must be on a file system that is not stacked
		RequestTimeout: uint16(c.o.RequestTimeout.Seconds()),
	}
	n := outHeaderSize + sizeOf[fuse.InitOut]()
	if a.Minor <= 22 { // the struct was shorter
		n = outHeaderSize + 24
	}
	*(*fuse.OutHeader)(r.outPointer()) = fuse.OutHeader{Length: uint32(n), Unique: q.Unique}
	if err := c.send(r.outBytes()[:n]); err != nil {
		return fmt.Errorf("answering the kernel's first request: %w", err)
	}
	return nil
}
