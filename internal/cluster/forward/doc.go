// Package forward connects each client to a door (a protocol frontend) that can serve it, whichever node the
// client has dialed.
//
// Every node runs a Proxy, which keeps the ports of all doors open across elections. It hands a connection to
// the node's own doors (Host), or to the leader's doors if this node leads. Otherwise it forwards the
// connection over the cluster port, to the Receiver of the leader or of another Host. A door accepts both local
// and forwarded connections from its Gate. Doors are identified by their section of the configuration, such as
// "s3".
//
// At a failover the proxy closes the connections to the old leader, so that clients reconnect at once. All NFS
// connections of one client go to the same door, because that door holds the client's state.
//
// Dial and VolumeDialer find the leader for a process outside the server, such as a mount.
//
// The package reads no more of a protocol than its first message. It knows neither Raft nor the store: the
// agent supplies the leader's address.
package forward
