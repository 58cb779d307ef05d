package nfs4

// ACE is one entry of an access control list (RFC 8881, section 6.2.1). Who is
// a user, a group (with ACEIdentifierGroup) or a special name such as ACEOwner.
type ACE struct {
	Type  ACEType
	Flags ACEFlags
	Mask  ACEMask
	Who   string
}

// ACEType is acetype4.
type ACEType uint32

// The types of ACE.
const (
	ACEAllow ACEType = 0
	ACEDeny  ACEType = 1
	ACEAudit ACEType = 2
	ACEAlarm ACEType = 3
)

// The bits of the attribute aclsupport: the types of ACE that a server stores.
const (
	ACESupportAllow = 1 << ACEAllow
	ACESupportDeny  = 1 << ACEDeny
)

// ACEFlags is aceflag4. It controls inheritance, and marks an ACE that names a group.
type ACEFlags uint32

// The flags of an ACE.
const (
	ACEFileInherit      ACEFlags = 0x01
	ACEDirectoryInherit ACEFlags = 0x02
	ACENoPropagate      ACEFlags = 0x04
	ACEInheritOnly      ACEFlags = 0x08
	ACESuccessfulAccess ACEFlags = 0x10
	ACEFailedAccess     ACEFlags = 0x20
	ACEIdentifierGroup  ACEFlags = 0x40
	ACEInherited        ACEFlags = 0x80
)

// ACEMask is acemask4, a set of permissions.
type ACEMask uint32

// The rights. On a directory the first three are to list it, to add a file and
// to add a subdirectory.
const (
	ACEReadData           ACEMask = 0x000001
	ACEWriteData          ACEMask = 0x000002
	ACEAppendData         ACEMask = 0x000004
	ACEReadNamedAttrs     ACEMask = 0x000008
	ACEWriteNamedAttrs    ACEMask = 0x000010
	ACEExecute            ACEMask = 0x000020
	ACEDeleteChild        ACEMask = 0x000040
	ACEReadAttributes     ACEMask = 0x000080
	ACEWriteAttributes    ACEMask = 0x000100
	ACEWriteRetention     ACEMask = 0x000200
	ACEWriteRetentionHold ACEMask = 0x000400
	ACEDelete             ACEMask = 0x010000
	ACEReadACL            ACEMask = 0x020000
	ACEWriteACL           ACEMask = 0x040000
	ACEWriteOwner         ACEMask = 0x080000
	ACESynchronize        ACEMask = 0x100000
)

// Special values of ACE.Who. Unlike the POSIX "other" class, ACEEveryone includes the owner and the group.
const (
	ACEOwner    = "OWNER@"
	ACEGroup    = "GROUP@"
	ACEEveryone = "EVERYONE@"
)
