package fsapi

import "strconv"

// MaxXattrTotal limits the total bytes in the names and values of an inode's extended attributes.
const MaxXattrTotal = 4 << 20

// FreeAttrBytes returns how many bytes of extended attributes and symlink target are exempt from quotas, for an inode
// with used bytes of data. The allowance covers the records that doors keep with a file; that of an S3 object grows
// with its parts. Stored usage depends on this formula.
func FreeAttrBytes(used int64) int64 { return 1<<10 + used>>15 }

// Owner is a user or a group that files belong to.
type Owner struct {
	Group bool
	ID    uint32 // uid or gid
}

// Kind is "user" or "group".
func (o Owner) Kind() string {
	if o.Group {
		return "group"
	}
	return "user"
}

// String is, for example, "user 1000".
func (o Owner) String() string { return o.Kind() + " " + strconv.FormatUint(uint64(o.ID), 10) }
