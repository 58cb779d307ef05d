// Package nfs4 encodes and decodes the messages of NFS 4.1 and 4.2 (RFC 8881, 7862, 8275 and 8276), for both
// servers and clients.
//
// Names follow the RFCs, without their prefixes. The arguments of pNFS and NFSv4.0 operations are not decoded.
//
// Each message has one method, code, that both encodes and decodes it, so that the two cannot disagree. Decoded
// byte slices alias the message.
package nfs4

// The programs.
const (
	Program         uint32 = 100003
	Version         uint32 = 4
	ProcCompound    uint32 = 1 // of both programs
	CallbackVersion uint32 = 1 // the client chooses the number of that program
)

// Bounds of the protocol, in bytes.
const (
	MaxHandle = 128
	MaxOpaque = 1024 // of owners and the tag
)
