// Package samba configures the local Samba to serve a volume to Strake's users.
//
// Each user gets a mount with their own rights, so the server enforces access policies as at every door (D19),
// and no permissions need translating. For Time Machine, a second mount holds a volume that belongs to that user
// alone. Samba needs a Unix account for each user. These accounts have generated names (see account), and Samba's
// username map translates Strake's user names to them.
//
// The package owns a marked block in smb.conf and in the username map, those accounts, and the mount points. It
// changes nothing else, and has no state besides them. It must not know how users are fetched or volumes mounted.
package samba
