// Package authority implements a server's private certificate authority (CA), and issues the server's TLS
// certificates with it.
//
// It manages ca.pem and ca-key.pem in its directory and their encrypted backup, chooses the names in the
// server's certificate, and renews that. It must not depend on doors. A client that has installed ca.pem keeps
// trusting the server at any private address.
//
// Devices add ca.pem to their trust store, so it must not be able to vouch for other sites. A new CA has name
// constraints that permit only private networks and the host's names at that time. The file never changes.
// Names that the host gains afterwards ("later" names) are permitted by an extended CA certificate with the
// same subject and key, which is derived on demand and not stored.
//
// The server's certificate exists only in memory, so each start issues a new one. Keys are ECDSA on P-256. The
// package starts no goroutine; a certificate is renewed when a client connects.
package authority
