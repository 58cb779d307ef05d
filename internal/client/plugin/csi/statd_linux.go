package csi

import (
	"context"
	"encoding/binary"
	"io"
	"net"
	"time"
)

// rpcbindTimeout limits the query to the local rpcbind.
const rpcbindTimeout = 2 * time.Second

// hasStatd reports whether rpc.statd runs on this node, which the kernel needs for NFSv3 locks. Like the
// kernel, it asks rpcbind for the UDP port of program 100024 (GETPORT, RFC 1833).
func hasStatd(ctx context.Context, rpcbind string) bool {
	ctx, cancel := context.WithTimeout(ctx, rpcbindTimeout)
	defer cancel()
	c, err := new(net.Dialer).DialContext(ctx, "tcp", rpcbind)
	if err != nil {
		return false
	}
	defer func() { _ = c.Close() }()
	end, _ := ctx.Deadline() // set above
	const call, version2, portmapper, getPort, statusMonitor, udp = 0, 2, 100000, 3, 100024, 17
	words := []uint32{
		1<<31 | 56, // record mark: last fragment, 56 bytes
		1, call, version2, portmapper, 2, getPort,
		0, 0, 0, 0, // no credentials
		statusMonitor, 1, udp, 0,
	}
	var b []byte
	for _, w := range words {
		b = binary.BigEndian.AppendUint32(b, w)
	}
	if c.SetDeadline(end) != nil {
		return false
	}
	if _, err := c.Write(b); err != nil {
		return false
	}
	// A successful reply has eight words: record mark, xid, REPLY, MSG_ACCEPTED, verifier (2), SUCCESS, port.
	reply := make([]byte, 8*4)
	if _, err := io.ReadFull(c, reply); err != nil {
		return false
	}
	return binary.BigEndian.Uint32(reply[6*4:]) == 0 && binary.BigEndian.Uint32(reply[7*4:]) != 0
}
