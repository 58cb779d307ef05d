// Package rpcmsg encodes and decodes the messages of ONC RPC version 2 (RFC 5531): call and reply headers,
// AUTH_SYS credentials, and the record marks that frame messages on a stream.
package rpcmsg

import "errors"

// ErrVersion reports a call whose RPC version is not 2.
var ErrVersion = errors.New("not version 2 of RPC")

// The flavors of authentication.
const (
	AuthNone uint32 = 0
	AuthSys  uint32 = 1
)

// MaxAuth is the maximum size of credentials or a verifier, in bytes.
const MaxAuth = 400

// AcceptStat is accept_stat, the outcome of an accepted call.
type AcceptStat uint32

// Values of accept_stat.
const (
	Success      AcceptStat = 0
	ProgUnavail  AcceptStat = 1 // unknown program
	ProgMismatch AcceptStat = 2 // unsupported program version
	ProcUnavail  AcceptStat = 3 // unknown procedure
	GarbageArgs  AcceptStat = 4
	SystemErr    AcceptStat = 5
)

// AuthStat is auth_stat, the reason for rejecting credentials.
type AuthStat uint32

// Values of auth_stat and reject_stat.
const (
	AuthBadCred  AuthStat = 1 // malformed
	AuthTooWeak  AuthStat = 5
	authRejected          = 1 // reject_stat AUTH_ERROR
	rpcMismatch           = 0 // reject_stat RPC_MISMATCH
)

// Values of msg_type and reply_stat, and the RPC version.
const (
	typeCall  = 0
	typeReply = 1
	accepted  = 0
	denied    = 1
	version   = 2
)
