// Package pod automates the setup of the servers in the Helm chart's StatefulSet: it creates the cluster, invites
// the other pods, and issues the token with which the CSI node plugins mount.
//
// It owns: the content of the chart's two Secrets, the addresses of the pods, and kubelet's probes. It must not
// know how a server runs, and only calls the admin API on the server's socket.
//
// # Addresses
//
// Each pod of a cluster has a Service with the pod's name, and advertises that Service's IP address. The address
// outlives the pod, and mounts can use it from the host, where cluster DNS names do not resolve.
//
// # Secrets
//
// The chart creates both empty. Only the leader writes them.
//
//	NAME-join    cluster: the cluster's ID. While it is set, no pod creates a store
//	             POD: an invite for that pod, until it has joined
//	NAME-mounts  token, token-name, ca.pem: the credentials of the node plugins
//	             url-REPLICAS: the servers' URLs. A node plugin's pod cannot start until this key exists
package pod
