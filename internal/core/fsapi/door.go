package fsapi

import "strings"

// Door is the protocol frontend through which a call came. Use ParseDoor: the zero Role is the server's own.
type Door struct {
	Name string // reported in Change.Door
	Role Role   // does not cross the wire
}

// Role is how the rules of S3 versioning (see package vfs/local) treat a caller.
type Role uint8

// The roles.
const (
	RoleServer       Role = iota // restores and administration: like RoleRequest, but it lists noncurrent versions and sets their policies
	RoleRequest                  // writes a whole file per request, as REST and WebDAV do
	RoleMount                    // programs that save a file in many steps
	RoleVersionOwner             // S3: its changes create no implicit versions; it may change the tags and ACL of an object under retention
)

// ParseDoor returns the door of a name, which is a protocol with an optional instance, as in "fuse:/mnt". An unknown
// protocol has RoleRequest.
func ParseDoor(name string) Door {
	switch protocol, _, _ := strings.Cut(name, ":"); protocol {
	case "", "admin":
		return Door{name, RoleServer}
	case "fuse", "nfs", "9p", "nbd", "containerd":
		return Door{name, RoleMount}
	case "s3":
		return Door{name, RoleVersionOwner}
	}
	return Door{name, RoleRequest}
}
