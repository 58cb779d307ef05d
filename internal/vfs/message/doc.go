// Package message defines the wire protocol of vfs.FS between vfs/remote (the client) and door/session (the server).
//
// It owns the operation numbers, the messages and their encoding. It must not know how they are transported, or what a
// call does.
//
// # Encoding
//
// A message is its fields in the order in which Fields visits them. A number is a varint (encoding/binary),
// zigzag-encoded if signed; a string or slice is its length and its elements; a time is its Unix seconds and
// nanoseconds. Missing trailing fields decode as zero, and unknown ones are ignored. So releases stay compatible as
// long as fields are only appended. Package rpc carries errors as kind, code and text.
package message
