// Package connection is a computer's side of pairing: it joins a server with a code, remembers it, keeps up with its
// addresses, and has the session start a mount at login.
//
// It owns the saved connection, which is one file in the user's configuration directory, and the login item. It
// must not know how a volume is mounted. Addresses are never trusted: before anything is sent on a connection,
// the peer must prove the identity that the pairing code vouched for.
package connection
