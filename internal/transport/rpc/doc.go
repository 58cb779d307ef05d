// Package rpc carries calls between two programs over a connection that the caller has
// opened and secured: many calls at a time, each with its deadline, with replies in any order.
//
// It owns: frames, the handshake with its versions, deadlines, back-pressure, and the discovery
// that the other end is silent. It must not know what is called, or who may call.
//
// A program opens two connections to another: one for control, whose messages are small, and one
// for bulk data, so that a lock request never queues behind a megabyte.
//
// # Frames
//
// Numbers are big-endian. A frame begins with 24 bytes:
//
//	0   4  length of the head
//	4   4  length of the data
//	8   8  number of the call, chosen by the client; 0 where there is none
//	16  4  call: milliseconds until its deadline, 0 for none; failure: 1<<16 | fsapi.Code, or 0 from an older release
//	20  2  call, notice: the operation; welcome: the version; failure: fsapi.Kind
//	22  1  kind of the frame
//	23  1  0
//
// Head and data follow. The head is a message of the layer above; data is bytes that are not
// interpreted or copied.
//
// The client sends hello, whose head is the lowest and the highest version it speaks, 2 bytes
// each, and a message. The server answers with welcome and the version that both use from then
// on, or with failure. Then the client sends calls, which end with a reply or a failure, unless
// the client cancels them; both send notices, which have no reply. An idle client
// sends ping, and the server replies with pong. It also sends pong while the data of a call arrives slowly.
//
// # Goroutines
//
// A connection has one that reads. Serve runs each call on a goroutine of its own and returns
// when all of them have ended.
package rpc
