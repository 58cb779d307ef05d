// Package grants lists and revokes derived rights: the devices, access keys, tokens, shared folders and links
// that were created with another credential, their issuer (D24).
//
// It determines what a revocation deletes and reports, and explains which users can access a path and why. It
// neither stores nor enforces rights: packages iam and tokens check the issuer at every use. It starts no
// goroutine.
package grants
