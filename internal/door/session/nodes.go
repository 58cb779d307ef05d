package session

import (
	"slices"
	"strings"
	"time"
)

// NodeHost, with a node's name after it, is the host of the sessions through which that node's doors serve their
// clients. Such a session is no mount: it keeps no volume from being deleted, and is not waited for long.
const NodeHost = "doors on "

// nodeAbandoned is after how long of silence the session of a node ends. Its clients have gone to other nodes.
const nodeAbandoned = 30 * time.Second

// node is the name of the node whose doors have the session; "": it is a mount's. Only a node, which shows no
// credential, can claim that.
func (r *record) node() string {
	name, ok := strings.CutPrefix(r.Host, NodeHost)
	if !ok || r.Owner != localOwner {
		return ""
	}
	return name
}

// Mounts is List without the sessions of nodes.
func (srv *Server) Mounts() []Info {
	return slices.DeleteFunc(srv.List(), func(s Info) bool { return s.Node })
}

// abandonedAfter is after how long of silence the session ends though nobody wants anything of it.
func (r *record) abandonedAfter() time.Duration {
	if r.node() != "" {
		return nodeAbandoned
	}
	return abandoned
}

// hopelessLocked reports whether a grace need not wait for a session any more: its node was restarted, or is
// unreachable and believes nothing that the last server told it. REQUIRES srv.mu.
func (srv *Server) hopelessLocked(a *absent) bool {
	name := a.node()
	return a.dead || name != "" && srv.o.Away != nil && srv.o.Clock.Now().Sub(a.in.since) >= Term+slack && srv.o.Away(name)
}

// NodeStarted ends the sessions that earlier processes of a node have left. host and dir are those of the
// sessions that it opens now.
func (srv *Server) NodeStarted(host, dir string) {
	left := func(r *record) bool { return r.node() != "" && r.Host == host && r.Dir != dir }
	srv.mu.Lock()
	for id, a := range srv.missing {
		a.dead = a.dead || left(&a.record)
		srv.missing[id] = a
	}
	srv.mu.Unlock()
	for _, s := range srv.all() {
		if left(&s.rec) {
			srv.end(s, 0)
		}
	}
}
