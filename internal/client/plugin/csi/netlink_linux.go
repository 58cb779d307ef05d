package csi

import (
	"bytes"
	"encoding/binary"
	"syscall"

	"github.com/vishvananda/netlink/nl"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Commands and attributes from linux/nbd-netlink.h.
const (
	nbdConnect     = 1
	nbdDisconnect  = 2
	nbdReconfigure = 3
	nbdLinkDead    = 4

	nbdIndex       = 1
	nbdSize        = 2
	nbdBlockSize   = 3
	nbdTimeout     = 4
	nbdServerFlags = 5
	nbdSockets     = 7
	nbdDeadTime    = 8
	nbdBackend     = 10

	nbdSocket   = 1
	nbdSocketFD = 1
)

var native = binary.NativeEndian

// appendAttr appends an attribute and its padding.
func appendAttr(b []byte, kind uint16, value []byte) []byte {
	return append(b, nl.NewRtAttr(int(kind), value).Serialize()...)
}

func uint32Bytes(v uint32) []byte { return native.AppendUint32(nil, v) }

func appendUint64Attr(b []byte, kind uint16, v uint64) []byte {
	return appendAttr(b, kind, native.AppendUint64(nil, v))
}

func appendStringAttr(b []byte, kind uint16, v string) []byte {
	return appendAttr(b, kind, append([]byte(v), 0))
}

// parseAttrs decodes the attributes that the kernel sent. It returns none if they are malformed.
func parseAttrs(b []byte) map[uint16][]byte {
	all := map[uint16][]byte{}
	list, _ := nl.ParseRouteAttr(b)
	for _, a := range list {
		all[a.Attr.Type&^syscall.NLA_F_NESTED] = a.Value
	}
	return all
}

// family is a family of generic netlink. It avoids the library's Genlmsg, and so netlink.GenlFamilyGet, which
// serializes four bytes of a two-byte struct.
type family struct {
	id     uint16
	groups map[string]uint32 // multicast groups by name
}

// findFamily returns fsapi.NotExist if the kernel has no such family.
func findFamily(name string) (*family, error) {
	control := family{id: nl.GENL_ID_CTRL}
	found, err := control.call(nl.GENL_CTRL_CMD_GETFAMILY, appendStringAttr(nil, nl.GENL_CTRL_ATTR_FAMILY_NAME, name))
	if err != nil || len(found[nl.GENL_CTRL_ATTR_FAMILY_ID]) < 2 {
		return nil, fsapi.Errorf(fsapi.NotExist, "the kernel has no %s: %w", name, err)
	}
	f := &family{id: native.Uint16(found[nl.GENL_CTRL_ATTR_FAMILY_ID]), groups: map[string]uint32{}}
	for _, g := range parseAttrs(found[nl.GENL_CTRL_ATTR_MCAST_GROUPS]) {
		if a := parseAttrs(g); len(a[nl.GENL_CTRL_ATTR_MCAST_GRP_ID]) == 4 {
			group := bytes.TrimRight(a[nl.GENL_CTRL_ATTR_MCAST_GRP_NAME], "\x00")
			f.groups[string(group)] = native.Uint32(a[nl.GENL_CTRL_ATTR_MCAST_GRP_ID])
		}
	}
	return f, nil
}

// call sends a command and returns the attributes of its reply, if any. The kernel's errors are syscall.Errno.
func (f *family) call(command byte, attrs []byte) (map[uint16][]byte, error) {
	const version = 1
	req := nl.NewNetlinkRequest(int(f.id), syscall.NLM_F_ACK)
	req.AddRawData(append([]byte{command, version, 0, 0}, attrs...))
	replies, err := req.Execute(syscall.NETLINK_GENERIC, 0)
	if err != nil || len(replies) == 0 || len(replies[0]) < nl.SizeofGenlmsg {
		return nil, err
	}
	return parseAttrs(replies[0][nl.SizeofGenlmsg:]), nil
}
