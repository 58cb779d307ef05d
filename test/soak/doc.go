// Package soak runs real programs for 90 minutes on a small disk, a NAS and a bucket, while the server is restarted and
// killed, and the NAS and the bucket have outages. make soak runs it.
//
// A shorter run does not level off. The metadata keeps a tombstone of each removed name, and a record of what has left the
// trash, for an hour that no setting shortens. Its tables, their descriptors and its copies on the drives grow until then.
//
// It owns: the verdict that nothing acknowledged is lost, and that memory, descriptors and dead space level off.
// It must not be the only test of any fault, since CI runs only the tests of its verdict.
package soak
