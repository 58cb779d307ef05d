// Package samba lets the Samba of this machine serve a volume to Strake's users.
//
// Each user has a mount with their own rights, so the server applies its policies as at every door (D19),
// and nothing is translated. For Time Machine, a second mount has a volume of that user alone.
// Samba needs an account of the machine for each of its users. Those accounts have names of their own (see
// account), to which Samba's username map leads.
//
// It owns: a marked block in smb.conf and in the username map, those accounts, and the directories of the
// mounts. It changes nothing else of Samba or the machine, and keeps no state: all is read from them. It must
// not know how the server is asked or a volume mounted.
package samba
