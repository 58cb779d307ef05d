// Package grants shows the rights that are derived from others as one list: devices, access keys, tokens, shared
// folders and links, each with its issuer (D24).
//
// It owns: what a revocation deletes and reports, and the answer to "who can reach this path, and why?". It stores
// nothing, and enforces nothing: packages iam and tokens check the issuer at every use. It starts no goroutine.
package grants
