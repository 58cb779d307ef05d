// Package nfs serves volumes by NFS: version 3 and its MOUNT protocol (RFC 1813) itself, and version 4 by package compound.
//
// It owns: the procedures of version 3, and the replies that are kept for its calls that come twice. What both versions need
// of the volumes is in package fsal. It must not know connections (package oncrpc) or locks (package nlm).
//
// The promises below hold for both versions.
//
// # What a reply promises
//
//   - N1: what a call did to names, attributes or sizes is durable when its reply is sent, as
//     the volume's acknowledgement class says. So is what a WRITE wrote with DATA_SYNC or
//     FILE_SYNC, and what a COMMIT covers.
//   - N2: the write verifier is another one after a start, and after writes that were not
//     durable yet were lost: clients send them again.
//   - N3: a handle stands for its file until that is deleted, also after a restart or a
//     rename. Nobody can make one that the server did not give out. A file that a rename has
//     replaced can be read, but not changed, while it lingers (local.Options.Linger) and then until
//     its readers pause for a few seconds.
//   - N4: a call that makes, renames or deletes something happens once, though the client
//     calls again when it hears no reply. The volume stores the call with its change (fsapi.RequestID), so this
//     holds after a power cut too, and at another node or leader. So it does for a SETATTR with a guard, or of
//     mode and owner alone. Other repeats, and those of calls that failed, get the first reply from the same door only.
//   - N5: a call that a client has repeated at another node is not carried out after the
//     client's later ones (package roam).
//
// # Who may do what
//
// NFS has no passwords: the client says who its user is (AUTH_SYS), and an export says which
// clients are believed. The permissions of files hold, with the liberties that a server
// without an open call must take: the owner of a file may always read and write it, and who
// may execute it may read it. The client has checked the mode at open(2). Whoever reads or
// writes a file may go on after its mode has changed, until he pauses for a few seconds, as if
// he had it open.
package nfs
