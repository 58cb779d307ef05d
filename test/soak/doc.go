// Package soak runs real programs for an hour on a small disk, a NAS and a bucket, while the server is restarted and
// killed, and the NAS and the bucket have outages. make soak runs it.
//
// It owns: the verdict that nothing acknowledged is lost, and that memory, descriptors and dead space level off.
// It must not be the only test of any fault, since CI runs only the tests of its verdict.
package soak
