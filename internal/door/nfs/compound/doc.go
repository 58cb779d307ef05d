// Package compound implements the COMPOUND procedure of NFSv4.1 and NFSv4.2 (RFC 8881, 7862, 8275, 8276).
//
// It implements the operations, the attributes, and the pseudo file system that leads from the server's root
// to the exports and volumes. Package state keeps clients, sessions and stateids. Package fsal provides
// filehandles and open files.
//
// Server.Serve decodes a call, compound.serveSequence acquires its session slot, and compound.run executes
// its operations in order. once.go explains how non-idempotent operations execute exactly once, even across a
// restart or failover.
package compound
