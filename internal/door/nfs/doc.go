// Package nfs serves volumes over NFS. It implements NFSv3 and its MOUNT protocol (RFC 1813), with a
// duplicate request cache, and passes NFSv4 calls to package compound.
//
// Package fsal has the file access that both versions share. Connections belong to package oncrpc, and NFSv3
// locks to package nlm.
//
// # Guarantees
//
// These hold for both versions.
//
//   - N1: changes to names, attributes and sizes are durable before the reply is sent, to the degree that the
//     volume's acknowledgement class specifies. So is data written with DATA_SYNC or FILE_SYNC, or covered by
//     a COMMIT.
//   - N2: the write verifier changes at every start and whenever unstable writes are lost, so that clients
//     resend them.
//   - N3: a filehandle is valid until its file is deleted, across restarts and renames, and cannot be forged.
//     A file that a rename has replaced stays readable, but not writable, for local.Options.Linger and then
//     until its readers pause for a few seconds.
//   - N4: a call that creates, renames or removes a name executes once, even if it is retransmitted. The
//     volume stores a fsapi.RequestID with the change, so this also holds after a power cut and on another
//     node or leader. The same applies to a SETATTR that has a guard, or sets only mode and owner. For other
//     SETATTRs and for failed calls, only the server that sent the first reply can repeat it.
//   - N5: once a client has retransmitted a call to another node, the original cannot execute after the
//     client's later calls (package roam).
//
// # Soft mounts
//
// On macOS, a laptop's session is mounted through NFSv3. A hard mount repeats NFS3ERR_JUKEBOX without limit, so
// vfs.ErrAway becomes NFS3ERR_IO. Only WRITE and COMMIT are delayed, because an error would make the kernel discard
// data that it has accepted from a program. ACCESS refuses to let programs open further files for writing.
//
// Another client may have changed the file by the time that a delayed or cached WRITE arrives. Options.Spool then
// puts it into a conflict copy, to which the filehandle refers from then on. The file gets a new filehandle.
//
// # Permissions
//
// With AUTH_SYS the client asserts the user's identity, and the exports say which clients are trusted. File
// permissions apply, with the exceptions that a stateless server needs because the client has checked the
// mode at open(2): the owner may always read and write a file, and execute permission allows reading. A user
// who is reading or writing a file may continue after its mode changes, until a pause of a few seconds.
package nfs
