package session

import (
	"slices"
	"strings"
	"time"
)

// NodeHostPrefix and a node's name form the host of the sessions through which that node's doors (protocol frontends)
// serve their clients. Unlike a mount, such a session does not prevent deleting its volume, and times out quickly.
const NodeHostPrefix = "doors on "

// nodeSessionTimeout is the silence after which a node's session ends. Its clients have moved to other nodes by then.
const nodeSessionTimeout = 30 * time.Second

// nodeName returns the node whose doors use the session, or "" for a mount. A client with a credential cannot pose as a node.
func (r *record) nodeName() string {
	name, ok := strings.CutPrefix(r.Host, NodeHostPrefix)
	if !ok || r.CredentialID != localCredentialID {
		return ""
	}
	return name
}

// Mounts is List without the sessions of nodes, and those that a restarted mount has left behind.
func (srv *Server) Mounts() []Info {
	return slices.DeleteFunc(srv.List(), func(s Info) bool { return s.IsNode || s.superseded })
}

// silenceTimeout returns the silence after which the session ends even if it blocks nobody.
func (r *record) silenceTimeout() time.Duration {
	if r.nodeName() != "" {
		return nodeSessionTimeout
	}
	return sessionTimeout
}

// canSkipLocked reports whether a grace period can stop waiting for a session: its client has restarted or has long been
// silent, or the node that it ends with is unreachable and its cache leases have expired. REQUIRES srv.mu.
func (srv *Server) canSkipLocked(a *missingSession) bool {
	name := a.nodeName()
	if a.Idle {
		name = a.Node
	}
	return a.dead || a.Silent || name != "" && srv.o.Unreachable != nil && srv.o.Clock.Now().Sub(a.grace.since) >= CacheLeaseDuration+driftMargin && srv.o.Unreachable(name)
}

// NodeStarted ends the sessions that earlier processes of a node have left. host and dir are those of the
// sessions that it opens now.
func (srv *Server) NodeStarted(host, dir string) {
	isStale := func(r *record) bool { return r.nodeName() != "" && r.Host == host && r.Dir != dir }
	srv.mu.Lock()
	for id, a := range srv.missing {
		a.dead = a.dead || isStale(&a.record)
		srv.missing[id] = a
	}
	srv.mu.Unlock()
	for _, s := range srv.allSessions() {
		if isStale(&s.rec) {
			srv.endSession(s, 0)
		}
	}
}
