// Package authority is a certificate authority that a server has for itself, and the
// certificate that it signs with it.
//
// It owns: ca.pem and ca-key.pem in its directory, the sealed backup of both, what names and addresses the server's
// certificate is for, and when it is renewed. It must not know doors. Clients that trust
// ca.pem once go on to trust the server at any private address.
//
// Devices put ca.pem into their trust store, so a new one has name constraints: private networks, and what the host is
// called at that time. It never changes. Other names that the host gets later are permitted by an extended certificate
// with the same subject and key, which is derived and not stored.
//
// The server's certificate is in memory alone: each start makes another. Keys are ECDSA on
// P-256. The package starts no goroutine; a certificate is renewed when a client connects.
package authority
