// Package compound serves NFS versions 4.1 and 4.2 (RFC 8881, 7862, 8275, 8276), whose one procedure is COMPOUND.
//
// It owns: what each operation does, attributes, and the name space that leads from one root to the exports and volumes. It
// must not know how state is kept (package state), or files are held open (package fsal).
//
// # Exactly once
//
// A slot keeps its last reply, for a client that repeats a request. That is lost with the door. So each change of names,
// modes, owners or extended attributes is also a fsapi.RequestID, which the volume stores with the change. When a request comes
// on a persistent session that this door does not know, it is run as a replay: if the volume has stored its first change, the
// client gets the reply that it has missed. Otherwise it gets NFS4ERR_DEADSESSION, makes a new session, and asks again.
//
// After NFS4ERR_DELAY a client makes a new request. So where such a change was made, or may have been, the door closes the
// connection instead of giving that answer, and the client repeats the request.
package compound
